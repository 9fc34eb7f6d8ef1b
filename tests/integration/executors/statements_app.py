"""Jobs that wait for a statement, in a transaction that has locked a row."""

from __future__ import annotations

import os
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pymysql
from sqlalchemy import create_engine, text
from sqlalchemy.engine import make_url
from sqlalchemy.orm import Session

import callboard
from callboard.backends.interpreter import statements

LOCK = "UPDATE held SET number = 2"
SLOW = {"postgresql": "SELECT pg_sleep(300)", "mariadb": "SELECT SLEEP(300)", "mysql": "SELECT SLEEP(300)"}


def connected(url):
    """The driver's own connection."""
    if url.startswith("postgresql"):
        return psycopg.connect(url)
    at = make_url(url)
    return pymysql.connect(
        host=at.host, port=at.port, user=at.username, password=at.password or "", database=at.database
    )


def runs(url, mark):
    """Return whether the server is still at the job's statement."""
    listed = (
        "SELECT query FROM pg_stat_activity WHERE state = 'active'"
        if url.startswith("postgresql")
        else "SELECT info FROM information_schema.processlist"
    )
    with closing(connected(url)) as connection, connection.cursor() as cursor:
        cursor.execute(listed)
        return any(mark in (text or "") for (text,) in cursor.fetchall())


def _waits(url, mark):
    connection = connected(url)
    cursor = connection.cursor()
    cursor.execute(LOCK)
    cursor.execute(f"{SLOW[url.partition(':')[0]]} /* {mark} */")
    return "it has waited to the end"


@callboard.job(max_attempts=1)
def with_driver(url, mark):
    return _waits(url, mark)


@callboard.job(max_attempts=1)
def with_session(url, mark):
    dialect = "postgresql+psycopg" if url.startswith("postgresql") else "mysql+pymysql"
    engine = create_engine(make_url(url).set(drivername=dialect))
    with Session(engine) as session:
        session.execute(text(LOCK))
        session.execute(text(f"{SLOW[url.partition(':')[0]]} /* {mark} */"))


@callboard.job(max_attempts=1)
def in_a_thread(url, mark):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(_waits, url, mark).result()


_lasting = []


@callboard.job(max_attempts=1)
def in_a_lasting_pool(url, seconds):
    """The pool's thread is that of the first job, and works for the later ones too."""
    if not _lasting:
        _lasting.append(ThreadPoolExecutor(1))
    return _lasting[0].submit(_sleeps, url, seconds).result()


def _sleeps(url, seconds):
    with psycopg.connect(url) as connection:
        connection.execute("SELECT pg_sleep(%s)", [seconds])
    return "slept"


@callboard.job(max_attempts=1)
async def in_a_thread_of_the_loop(url, mark):
    import asyncio  # noqa: PLC0415 - for this one alone

    return await asyncio.to_thread(_waits, url, mark)


@callboard.job(max_attempts=1)
async def begins_when_stopped(url, mark):
    """Its thread begins a statement after the time limit, and no poll finds that before the process ends."""
    import asyncio  # noqa: PLC0415 - as above

    statements._POLL_S = 300
    stopped = threading.Event()
    try:
        await asyncio.to_thread(lambda: stopped.wait() and _waits(url, mark))
    finally:
        stopped.set()
        while not runs(url, mark):  # noqa: ASYNC110 - only the server knows
            await asyncio.sleep(0.01)


@callboard.job(max_attempts=1)
def counts_for_ever(path):
    """SQLite ends a statement that its thread waits for, where that is another one than the main thread."""
    connection = sqlite3.connect(path)
    connection.execute("CREATE TABLE IF NOT EXISTS held (number)")
    connection.execute("INSERT INTO held VALUES (1)")
    endless = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n) SELECT x FROM n WHERE x < 0"
    connection.execute(endless).fetchone()


@callboard.job
def pid():
    return os.getpid()
