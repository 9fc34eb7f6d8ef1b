"""Temporary and permanent errors of a job, and errors of the queue."""

from application import send_alert, send_email

import callboard


def handle_queue_error(error: Exception) -> None:
    """Report an error, and alert if it is the queue's."""
    if isinstance(error, callboard.QueueError):
        print(f"Queue error for job {error.job}: {error.cause or error.message}")
        send_alert(error.message)
    else:
        print(f"Unknown queue error: {error}")


def is_temporary_error(error: Exception) -> bool:
    """Return True if another attempt may succeed."""
    return "connection refused" in str(error) or "timeout" in str(error)


class SendEmailJob(callboard.Job):
    """Is retried only after a temporary error."""

    to: str
    subject: str = ""
    body: str = ""

    def handle(self) -> None:
        """Send the mail, and classify an error."""
        try:
            send_email(self.to, self.subject, self.body)
        except Exception as error:
            print(f"Failed to send email to {self.to}: {error}")
            if is_temporary_error(error):
                raise
            raise callboard.PermanentError(str(error)) from error  # callboard then calls failed()

    def failed(self, error: Exception) -> None:
        """Report the permanent failure."""
        print(f"Giving up on {self.to}: {error}")


if __name__ == "__main__":
    queue = callboard.driver()
    with callboard.Worker(queue):
        for to in ("user@down.example", "nobody"):
            job_id = queue.push(SendEmailJob(to, retry_after=0.1))
            try:
                queue.result(job_id, timeout=60)
            except callboard.JobFailed as failure:
                handle_queue_error(failure)
            print(f"{to}: {queue.job(job_id).attempts} attempt(s)")
