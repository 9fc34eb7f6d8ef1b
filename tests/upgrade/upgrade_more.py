"""The jobs of a program written for callboard 40637f4: workflows, limits, steps. See `upgrade_app.py`.

Each notes in reports.txt what it does, so that what is done twice, or never, is seen.
"""

from __future__ import annotations

import time
from pathlib import Path

from upgrade_app import report

import callboard


def wait_while(file: str) -> None:
    while Path(file).exists():
        time.sleep(0.02)


@callboard.job(queue="flows", max_attempts=1)
def plus(name: str, a: int, b: int, held_by: str = "nothing") -> int:
    callboard.current_job().progress(0.5, name)
    wait_while(held_by)
    report(name)
    return a + b


@callboard.job(queue="slow")
def slow_plus(name: str, a: int, b: int) -> int:
    return plus(name, a, b)


@callboard.job(queue="flows")
def gather(name: str, parts: list) -> list:
    report(name)
    return parts


@callboard.job(queue="flows", max_attempts=1)
def brittle(name: str, value: int) -> int:
    callboard.current_job().progress(0.75, "nearly")
    if not Path("mended").exists():
        raise ValueError(name)
    report(name)
    return value


@callboard.job(queue="flows")
def find(name: str) -> int:
    pages = [slow_plus.bind(f"{name} page {page}", page, 100) for page in range(3)]
    callboard.current_job().workflow.add("pages", pages)
    report(name)
    return len(pages)


@callboard.job
def occupy(key: str) -> None:
    callboard.current_job().progress(None, key)
    report(f"+{key}")
    wait_while("hold")
    report(f"-{key}")


@callboard.job(queue="flows", max_attempts=1)
def settle(order: str, held_by: str = "nothing") -> list:
    job = callboard.current_job()
    receipts = [job.step(name, receipt, f"{name} {order}") for name in ("reserve", "charge")]
    job.progress(0.9, "charged")
    wait_while(held_by)
    if not Path("mended").exists():
        raise ConnectionError("the mail server is away")
    return [*receipts, job.step("mail", receipt, f"mail {order}")]


def receipt(what: str) -> str:
    return f"{report(what)}, {'after' if Path('mended').exists() else 'before'} the upgrade"


@callboard.job(cron=callboard.Cron("0 0 29 2 *", timezone="Asia/Tokyo"), queue="nobody")
def leap() -> None:
    """Its entry is written by each node that starts."""
