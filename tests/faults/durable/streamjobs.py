"""Jobs that stream numbered words, plain and async, and one whose steps write rows in their own transactions."""

import asyncio
import time
from contextlib import contextmanager

import callboard
from callboard import current_job

STEPS, WORDS = ("one", "two", "three"), 15
OPTIONS = {"max_attempts": 20, "retry_after": 0.1}


def say(number, step):
    job = current_job()
    for word in range(WORDS):
        job.emit([number, step, word])
        time.sleep(0.01)
        if (number % 10, step, word, job.attempt) == (0, "two", 7, 1):
            raise ConnectionError


async def asay(number, step):
    for word in range(WORDS):
        await current_job().aemit([number, step, word])
        await asyncio.sleep(0.01)


@callboard.job(name="faults.streams.talk", **OPTIONS)
def talk(number):
    for step in STEPS:
        current_job().step(step, say, number, step)
    current_job().emit("bye")


@callboard.job(name="faults.streams.atalk", **OPTIONS)
async def atalk(number):
    for step in STEPS:
        await current_job().astep(step, asay, number, step)
    current_job().emit("bye")


@contextmanager
def begin():
    import psycopg  # noqa: PLC0415 - only these jobs need it

    with psycopg.connect(callboard.connect().url) as db:
        yield db
    time.sleep(0.1)  # a kill here would repeat a plain step


@callboard.step(transaction=begin, max_attempts=100, retry_after=0.5)
def insert(db, number, step):
    row = db.execute("INSERT INTO entries (number, step) VALUES (%s, %s) RETURNING id", (number, step)).fetchone()
    time.sleep(0.03)
    return row[0]


@callboard.job(name="faults.streams.book", **OPTIONS)
def book(number):
    return [current_job().step(step, insert, number, step) for step in STEPS]
