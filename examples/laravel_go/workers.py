"""A worker that is changed while it runs, and one with a configuration."""

from datetime import timedelta

import callboard


class DescribeJob(callboard.Job):
    """Returns the settings that apply to it."""

    def handle(self) -> str:
        """Read the values in force."""
        return f"{self.max_attempts} attempts of {self.timeout} s, {self.retry_after} s apart"


if __name__ == "__main__":
    queue = callboard.driver()

    worker = callboard.Worker(queue)
    worker.start()
    worker.set_concurrency(5)
    worker.set_timeout(timedelta(minutes=5))
    print("basic:", queue.result(queue.push(DescribeJob()), timeout=60))
    worker.stop()

    config = callboard.WorkerConfig(
        concurrency=5,
        timeout=timedelta(minutes=5),
        sleep=timedelta(seconds=1),
        max_attempts=3,
        retry_after=timedelta(minutes=1),
    )
    worker = callboard.Worker(queue, config)
    worker.start()
    print("configured:", queue.result(queue.push(DescribeJob()), timeout=60))
    worker.stop()
