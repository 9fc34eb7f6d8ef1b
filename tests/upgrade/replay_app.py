"""The jobs of `test_upgrade_replays.py`, for the last release and today's code."""

from __future__ import annotations

from pathlib import Path

from side_app import report

import callboard
from callboard import current_job

durable = callboard.job(max_attempts=1)


@durable
def mail(name: str) -> None:
    report(f"{name} mail")


def discount(order: dict) -> None:
    order["cents"] -= 50


@durable
def checkout(name: str) -> int:
    job, order = current_job(), {"cents": 500}
    job.step("discount", discount, order)
    mail.push(name)
    job.receive("go")
    job.receive("again")
    return order["cents"]


@durable
def pay_all() -> None:
    current_job().step("pay 0", report, f"invoice {Path('unpaid').read_text()}")
    current_job().receive("go")


@callboard.step
def charge() -> None:
    report("direct charge")


@durable
def direct() -> None:
    charge()
    current_job().receive("go")


@durable
def refund() -> None:
    current_job().receive("approved")
    current_job().receive("go")


@durable
def second_refund() -> None:
    current_job().receive("approved")


def push_all() -> None:
    queue = callboard.connect()
    queue.push(checkout.bind("checkout"), id="checkout")
    for function in (pay_all, direct):
        queue.push(function.bind(), id=function.__name__)
    queue.push(callboard.chain(refund.bind(), second_refund.bind(), callboard.event("approved")), id="refunds")
    queue.send("refunds", "approved")
