"""The Celery app of celery_broker.py. As a program, it sends a backlog and prints the seconds that took."""

from __future__ import annotations

import os
import sys
import time

from celery import Celery

app = Celery("bench")
app.conf.update(worker_concurrency=4, task_acks_late=bool(os.environ["BENCH_ACKS_LATE"]))


@app.task(name="record")
def record(number: int) -> None:
    """Append the task's number and the time, in a line of fixed length."""
    file = os.open("done", os.O_WRONLY | os.O_APPEND)
    os.write(file, b"%9d %21d\n" % (number, time.monotonic_ns()))
    os.close(file)


if __name__ == "__main__":
    record.delay(0)  # connects
    begun_s, cpu_s = time.monotonic(), time.process_time()
    for each in range(1, int(sys.argv[1])):
        record.delay(each)
    print(time.monotonic() - begun_s, time.process_time() - cpu_s)
