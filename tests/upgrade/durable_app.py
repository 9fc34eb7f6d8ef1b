"""The jobs of `test_upgrade_durable.py`, for releases and today's code. Each reports its effects in reports.txt."""

from __future__ import annotations

import asyncio
import os
from dataclasses import dataclass
from functools import cache

import sqlalchemy
from side_app import report, version

import callboard
from callboard import current_job, event

DRIVERS = {
    "sqlite": "sqlite",
    "postgresql": "postgresql+psycopg",
    "mariadb": "mariadb+pymysql",
    "mysql": "mysql+pymysql",
}
SCHEME, _, ADDRESS = os.environ["DATABASE_URL"].partition(":")
# The upgrade may come with strict=True, which turns a false warning into a failure.
durable = callboard.job(max_attempts=1, **{"strict": True} if os.environ.get("STRICT") else {})


@dataclass
class Reason:
    code: int


class DeclinedError(Exception):
    def __init__(self, reason: Reason) -> None:
        super().__init__("declined")
        self.reason = reason


def step(name: str) -> str:
    return current_job().step(name, report, name)


def decline(name: str) -> None:
    report(name)
    raise DeclinedError(Reason(402))


@durable
def undo(name: str) -> None:
    report(name)


@durable
def sleeping() -> None:
    step("sleeping before")
    current_job().step("pause", callboard.Client().pause, "timers")  # so that only the new node can wake it
    current_job().sleep("nap", 3)
    step("sleeping after")


@durable
def waiting() -> list:
    job = current_job()
    answers = [
        job.receive("early"),
        job.receive("never", timeout=0.01, default="timed out"),
        job.wait_first("first", {"yes": event("yes"), "no": event("no")})[0],
    ]
    return [*answers, step("waiting before"), job.receive("go", timeout=86_400)]


@durable
async def gathering() -> list:
    job = current_job()
    async with asyncio.timeout(86_400):
        return list(await asyncio.gather(job.astep("before", report, "gathering before"), job.areceive("go")))


@durable
def saga(name: str) -> None:
    job = current_job()
    for number in (1, 2):
        job.compensate(f"undo {number}", undo.bind(f"{name} undo {number}"))
    step(f"{name} before")
    job.receive("go")
    job.compensate("undo 3", undo.bind(f"{name} undo 3"))
    if name == "failing":
        raise callboard.PermanentError("refused")


@durable
def child(name: str, awaited: str) -> object:
    current_job().compensate("undo", undo.bind(f"{name} undo child {awaited}"))
    return current_job().receive(awaited)


@durable
def parent(name: str) -> list:
    job = current_job()
    job.compensate("undo", undo.bind(f"{name} undo parent"))
    return [job.run(awaited, child.bind(name, awaited), parent_close_policy="cancel") for awaited in ("early", "go")]


@durable
def deposit(cents: int) -> int:
    job = current_job()
    job.state["balance"] = job.state.get("balance", 0) + cents
    step(f"deposit {cents}")
    if cents == 20:
        job.receive("go")
    return job.state["balance"]


@durable
def streaming() -> None:
    job = current_job()
    job.step("first", lambda: job.emit(f"first on {version()}"))
    job.emit("between")
    job.receive("go")
    job.step("second", job.emit, f"second on {version()}")


@durable
def catching() -> list:
    job, caught = current_job(), []
    try:
        job.step("card", decline, "catching card")
    except DeclinedError as error:
        caught.append(error.reason.code)
    try:
        job.step("debit", callboard.step(max_attempts=2, retry_after=0)(decline), "catching debit")
    except callboard.StepFailed as error:
        caught.append(error.kind)
    return [*caught, step("catching invoice"), job.receive("go")]


@dataclass
class Gateway:
    api_key: str

    def check(self) -> None:
        """Stand for a method of a client, which 1.1.0 did not compare."""


def bill(invoice: dict, _reason: Reason, seen: list, *, number: int) -> int:
    invoice["billed"] = True
    seen.append(report(f"looping {invoice['id']}"))
    return number


@durable
def looping() -> list:
    """Has the kinds of arguments whose checksums 1.1.0 stored."""
    job, billed = current_job(), []
    for index, number in enumerate((7, 8, 9)):
        if index == 2:
            job.receive("go")
        billed.append(job.step(f"bill {index}", bill, {"id": number}, Reason(number), [], number=number))
        job.step(f"check {index}", Gateway(version()).check)
        job.step(f"format {index}", lambda: str(number))  # noqa: B023 - it is called at once
    return billed


@durable
def taking() -> list:
    job = current_job()
    job.publish("first", first := job.take("first"))
    job.publish("status", "waiting")
    taken = [first, job.take_many("pair", 2), job.receive("go"), job.take("last")]
    job.publish("status", "done")
    return taken


@cache
def engine() -> sqlalchemy.Engine:
    return sqlalchemy.create_engine(f"{DRIVERS[SCHEME]}:{ADDRESS}")


@callboard.step(transaction=lambda: engine().begin())
def insert(db: sqlalchemy.Connection, name: str) -> list:
    db.execute(sqlalchemy.text("INSERT INTO ledger VALUES (:line)"), {"line": f"{name} on {version()}"})
    return sorted(db.scalars(sqlalchemy.text("SELECT line FROM ledger")))


@durable
def booking() -> list:
    current_job().step("first", insert, "first")
    current_job().receive("go")
    return current_job().step("second", insert, "second")


def push_all() -> None:
    queue = callboard.connect()
    queue.push(sleeping.bind(), id="sleeping", queue="timers")
    for function in (waiting, gathering, streaming, catching, looping):
        queue.push(function.bind(), id=function.__name__)
    for name in ("completing", "failing", "cancelled", "unsettled"):
        queue.push(saga.bind(name), id=name)
    for name in ("parent", "family"):
        queue.push(parent.bind(name), id=name)
    for cents in (1, 20, 300):
        queue.push(deposit.bind(cents), id=f"deposit-{cents}", serial="account")
    for job_id, name in (("waiting", "early"), ("waiting", "yes"), ("parent", "early"), ("family", "early")):
        queue.send(job_id, name, name)
    if hasattr(queue, "post"):  # since 1.1.0
        queue.push(taking.bind(), id="taking")
        for message in ("tea", "milk", "rice", "salt"):
            queue.post("taking", message)
    if SCHEME in DRIVERS:
        with engine().begin() as db:
            db.execute(sqlalchemy.text("CREATE TABLE ledger (line TEXT)"))
        queue.push(booking.bind(), id="booking")
