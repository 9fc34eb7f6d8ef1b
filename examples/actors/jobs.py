"""The job of this example."""

import time

import callboard


@callboard.job
def square(number: int) -> int:
    """Take a second, so that jobs are running when the leader is killed."""
    time.sleep(1)
    return number * number
