"""A job that counts its attempts, and one with exponential backoff."""

from typing import Any

from application import process_data, send_alert

import callboard


class RetryableJob(callboard.Job):
    """Gives up without an error at its last attempt. callboard counts the attempts."""

    data: Any

    def handle(self) -> None:
        """Raise for a retry while attempts remain."""
        try:
            process_data(self.data)
        except ValueError:
            if self.attempts < self.max_attempts:
                raise

    def failed(self, error: Exception) -> None:
        """Report the permanent failure."""
        print(f"Job failed after {self.attempts} attempts: {error}")
        send_alert(f"{self} failed: {error}")


class ExponentialBackoffJob(callboard.Job):
    """Waits 1, 2, 4, 8 and more seconds between its attempts."""

    data: Any

    def retry_after(self, attempt: int) -> float:
        """Return the seconds to wait after this attempt."""
        return 2 ** (attempt - 1)

    def handle(self) -> None:
        """Process the data."""
        process_data(self.data)


if __name__ == "__main__":
    queue = callboard.driver()
    ids = queue.push_many([RetryableJob(None, max_attempts=5), RetryableJob(None), ExponentialBackoffJob(None)])
    with callboard.Worker(queue, callboard.WorkerConfig(max_attempts=2, retry_after=0.1)):
        queue.results(ids, timeout=60, return_exceptions=True)
    for view in map(queue.job, ids):
        print(f"{view.name}: {view.state} after {view.attempts} attempts")
