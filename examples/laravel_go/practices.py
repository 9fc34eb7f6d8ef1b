"""Small jobs, a worker for each queue, and a retry policy for each type of job."""

from datetime import timedelta

from application import get_user, process_data, send_email
from jobs import ProcessDataJob, ProcessFileJob, SendEmailJob

import callboard

EMAIL_QUEUE = "emails"
DATA_QUEUE = "data"
FILE_QUEUE = "files"


class SendWelcomeEmailJob(callboard.Job):
    """Takes an id, and loads the user when it runs."""

    user_id: int

    def handle(self) -> None:
        """Greet the user."""
        user = get_user(self.user_id)
        send_email(user.email, "Welcome", "Welcome to our platform!")


class ProcessUserJob(callboard.Job):
    """Does only one thing."""

    user_id: int

    def handle(self) -> None:
        """Process the user's data."""
        process_data(self.user_id)


def start_workers() -> list[callboard.Worker]:
    """Start a worker for each queue, with the concurrency and timeout that suit its jobs."""
    email_worker = callboard.Worker(
        callboard.driver(queue=EMAIL_QUEUE), callboard.WorkerConfig(concurrency=10, timeout=timedelta(minutes=2))
    )
    email_worker.start()

    data_worker = callboard.Worker(
        callboard.driver(queue=DATA_QUEUE), callboard.WorkerConfig(concurrency=3, timeout=timedelta(minutes=30))
    )
    data_worker.start()

    file_worker = callboard.Worker(
        callboard.driver(queue=FILE_QUEUE), callboard.WorkerConfig(concurrency=5, timeout=timedelta(minutes=10))
    )
    file_worker.start()
    return [email_worker, data_worker, file_worker]


def new_email_job(to: str, subject: str, body: str) -> SendEmailJob:
    """Return a mail with three attempts, five minutes apart."""
    return SendEmailJob(
        queue="emails",
        max_attempts=3,
        timeout=timedelta(minutes=2),
        retry_after=timedelta(minutes=5),
        to=to,
        subject=subject,
        body=body,
    )


def new_data_job(data_id: int, action: str) -> ProcessDataJob:
    """Return a data job with five attempts, ten minutes apart."""
    return ProcessDataJob(
        queue="data",
        max_attempts=5,
        timeout=timedelta(minutes=30),
        retry_after=timedelta(minutes=10),
        data_id=data_id,
        action=action,
    )


if __name__ == "__main__":
    queue = callboard.driver()
    workers = start_workers()
    ids = [
        queue.push(SendWelcomeEmailJob(1, queue=EMAIL_QUEUE)),
        queue.push(ProcessUserJob(1, queue=DATA_QUEUE)),
        queue.push(ProcessFileJob("cat.png", "process", queue=FILE_QUEUE)),
        queue.push(new_email_job("user@example.com", "Hello", "Good morning!")),
        queue.push(new_data_job(1, "export")),
    ]
    queue.results(ids, timeout=60)
    for worker in workers:
        worker.stop()
    for view in map(queue.job, ids):
        print(f"{view.name}: {view.state} in {view.queue}")
