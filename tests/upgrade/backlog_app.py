"""The plain jobs of `test_upgrade_backlog.py`, for releases and today's code. Each reports its runs in reports.txt."""

from __future__ import annotations

from datetime import UTC, datetime
from decimal import Decimal

from side_app import echo, hold, report

import callboard
from callboard import Workflow, event, result

WHEN = datetime(2026, 12, 24, 18, tzinfo=UTC)
BATCH = [f"batch-{number}" for number in range(20)]


@callboard.job(max_attempts=1)
def declined(name: str) -> None:
    if report(name).endswith("old"):
        raise ValueError("declined")


@callboard.job(max_attempts=2, retry_after=86_400)
def flaky(name: str) -> int:
    if report(name).endswith("old"):
        raise OSError("later")
    return callboard.current_job().attempt


@callboard.job(max_attempts=1)
def typed(when: datetime, amount: Decimal, data: bytes) -> bool:
    return (when, amount, data) == (WHEN, Decimal("1.10"), b"\0\xff")


def push_all() -> None:
    """The old node serves only the queue `default`."""
    client = callboard.Client()
    queue = client.queue
    client.limit_key("licence", running=2)
    queue.push(echo.bind("done"), id="done")
    queue.push(declined.bind("failed"), id="failed")
    queue.push(flaky.bind("retrying"), id="retrying")
    for number in range(5):
        queue.push(hold.bind(f"keyed-{number}", "open"), id=f"keyed-{number}", limit="licence")
    flow = Workflow("relay")
    flow.add("first", [echo.bind(f"flow-{part}") for part in range(2)])
    flow.add("go", event("go"), after="first")
    flow.add("last", echo.bind("flow-last", [result("first"), result("go")]))
    queue.push(flow, id="flow")
    queue.push_many([echo.bind(name) for name in BATCH], ids=BATCH, queue="later")
    queue.push(typed.bind(WHEN, Decimal("1.10"), b"\0\xff"), id="typed", queue="later")
    queue.push(echo.bind("tenant"), id="tenant", tenant="acme", queue="later")

    queue.push(echo.bind("delayed"), id="delayed", delay=86_400)
    client.pause("later")
    scheduler = callboard.Scheduler(queue)
    scheduler.add(echo.bind("cron"), "0 3 29 2 *", "leap")
    scheduler.start()
