"""Jobs that sleep and wait, for the fault tests. Each step leaves a line: `job step pid boot_s what`."""

import os
import time
from pathlib import Path

from callboard import current_job, job

DEADLINE_S = 3.0
NAP_S = 0.5
STEPS = ("begun", "paid", "waits", "approved", "ended")


def _record(step, what=""):
    line = f"{current_job().job_id} {step} {os.getpid()} {time.clock_gettime(time.CLOCK_BOOTTIME):.6f} {what}\n"
    file = os.open(Path(os.environ["FAULT_FOLDER"]) / "steps.txt", os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    try:
        os.write(file, line.encode())
    finally:
        os.close(file)


@job(max_attempts=20, retry_after=0.05)
def order() -> list[str]:
    """Three sleeps and two events; the second has a deadline."""
    run = current_job()
    run.step("begun", _record, "begun")
    run.sleep("first", NAP_S)
    paid = run.receive("payment")
    run.step("paid", _record, "paid", paid)
    run.sleep("second", NAP_S)
    run.step("waits", _record, "waits")
    approved = run.receive("approval", timeout=DEADLINE_S, default="nobody")
    run.step("approved", _record, "approved", approved)
    run.sleep("third", NAP_S)
    run.step("ended", _record, "ended", f"{paid},{approved}")
    return [paid, approved]
