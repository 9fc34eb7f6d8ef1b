"""A booking saga, plain and async, that keeps its own table. A trip's number says how it is to end."""

import asyncio
import os
import sqlite3
from contextlib import closing
from pathlib import Path

import callboard
from callboard import current_job, event

FATES = ("booked", "by invoice", "refused", "no answer", "cancelled", "no room", "booked after a hiccup")
ANSWER_S = 2


def fate_of(trip):
    return FATES[trip % len(FATES)]


def sql(statement, *values, path=None):
    path = path or Path(os.environ["FAULT_FOLDER"]) / "bookings.db"
    with closing(sqlite3.connect(path, timeout=60, isolation_level=None)) as db:
        db.execute("PRAGMA synchronous = OFF")
        return db.execute(statement, values).fetchall()


def take(trip, part):
    sql("INSERT OR IGNORE INTO parts VALUES (?, ?)", trip, part)


def has(trip, part):
    return sql("SELECT 1 FROM parts WHERE trip = ? AND part = ?", trip, part)


@callboard.job(name="trips.undo", max_attempts=20, retry_after=0.2)
def undo(trip, parts):
    for part in parts:
        sql("DELETE FROM parts WHERE trip = ? AND part = ?", trip, part)


@callboard.step(retry_after=1)
def seat(trip):
    if fate_of(trip) == "booked after a hiccup" and not has(trip, "seat"):
        take(trip, "seat")
        raise ConnectionError("the answer was lost")
    take(trip, "seat")


def card(trip):
    if fate_of(trip) == "by invoice" and not has(trip, "invoice"):  # a second call would pay twice
        raise ConnectionError("the card service is away")
    take(trip, "card")


@callboard.job(name="trips.room", retry_after=0.2)
def room(trip):
    take(trip, "room")
    if fate_of(trip) == "no room":
        raise callboard.PermanentError("overbooked")


def timeout_of(trip):
    return ANSWER_S if fate_of(trip) == "no answer" else 3_600


@callboard.job(name="trips.book", retry_after=0.2)
def book(trip):
    job = current_job()
    job.compensate("release", undo.bind(trip, ["seat", "room", "ticket"]))
    job.step("seat", seat, trip)
    job.run("room", room.bind(trip), parent_close_policy="cancel")
    job.compensate("refund", undo.bind(trip, ["card", "invoice"]))
    try:
        job.step("card", card, trip)
    except ConnectionError:
        job.step("invoice", take, trip, "invoice")
    job.sleep("settle", 0.3)
    if job.wait_first("visa", {"yes": event("yes"), "no": event("no")}, timeout_of(trip))[0] != "yes":
        raise callboard.PermanentError("no visa")
    job.step("ticket", take, trip, "ticket")


@callboard.job(name="trips.abook", retry_after=0.2)
async def abook(trip):
    job = current_job()
    await job.acompensate("release", undo.bind(trip, ["seat", "room", "ticket"]))
    await asyncio.gather(job.astep("seat", seat, trip), job.arun("room", room.bind(trip), parent_close_policy="cancel"))
    await job.acompensate("refund", undo.bind(trip, ["card", "invoice"]))
    try:
        await job.astep("card", card, trip)
    except ConnectionError:
        await job.astep("invoice", take, trip, "invoice")
    await job.asleep("settle", 0.3)
    yes, no = (asyncio.ensure_future(job.areceive(name)) for name in ("yes", "no"))
    done, _ = await asyncio.wait([yes, no], timeout=timeout_of(trip), return_when=asyncio.FIRST_COMPLETED)
    if yes not in done:
        raise callboard.PermanentError("no visa")
    await job.astep("ticket", take, trip, "ticket")
