"""An app whose jobs write to a ledger through connections that outlast them, kept in each usual way."""

import asyncio
import functools
import os
import sqlite3
import threading
import time
from pathlib import Path

import psycopg
from servers.mariadbserver import connect
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

import callboard

POSTGRESQL = os.environ["SHOP_POSTGRESQL"]
URL = POSTGRESQL.replace("postgresql://", "postgresql+psycopg://")
engine = create_engine(URL)
scoped = scoped_session(sessionmaker(engine))
session = Session(engine)
async_session = AsyncSession(create_async_engine(URL))
local = threading.local()
of_hook = {}


@callboard.on_child_start
def open_connections():
    of_hook["psycopg"] = psycopg.connect(POSTGRESQL)
    of_hook["PyMySQL"] = connect(os.environ["SHOP_MARIADB"])
    of_hook["PyMySQL"].autocommit(value=False)
    of_hook["sqlite3"] = sqlite3.connect(os.environ["SHOP_SQLITE"], check_same_thread=False, timeout=30)
    with engine.connect():  # the pool keeps it
        pass


def of_thread():
    if not hasattr(local, "connection"):
        local.connection = psycopg.connect(POSTGRESQL)
    return local.connection


WAYS = {
    "scoped session": lambda: scoped,
    "session": lambda: session,
    "connection on first use": functools.cache(engine.connect),
    "psycopg of a thread": of_thread,
    **{name: functools.partial(of_hook.get, name) for name in ("psycopg", "PyMySQL", "sqlite3")},
}


def insert(connection, line):
    statement = f"insert into ledger values ('{line}')"  # noqa: S608 - the test's own words
    if hasattr(connection, "cursor"):
        return connection.cursor().execute(statement)
    return connection.execute(text(statement))


def end(how):
    if how == "timeout":
        time.sleep(60)
    raise callboard.Snooze(60) if how == "snooze" else ConnectionError("the bank does not answer")


@callboard.job
def transfer(way, how="error"):
    insert(WAYS[way](), "debit")
    end(how)


@callboard.job
def drops_its_session():
    own = Session(engine)
    insert(own, "debit")
    end("error")


@callboard.job
async def drops_its_session_async():
    drops_its_session()


@callboard.job
def note(way):
    insert(WAYS[way](), "note")
    WAYS[way]().commit()
    return os.getpid()


@callboard.job
async def transfer_async(way):
    if way == "async session":
        await insert(async_session, "debit")
    else:
        await asyncio.to_thread(insert, scoped, "debit")
    end("error")


@callboard.job
async def note_async(way):
    if way == "async session":
        await insert(async_session, "note")
        await async_session.commit()
    else:
        await asyncio.to_thread(note, way)


@callboard.job
def slow_transfer(way, folder):
    """Keep a transaction open until the test lets it commit."""
    with Session(engine) if way == "own session" else psycopg.connect(POSTGRESQL) as own:
        connection = WAYS[way]() if way in WAYS else own
        insert(connection, "slow")
        Path(folder, "begun").touch()
        while not Path(folder, "go").exists():
            time.sleep(0.01)
        connection.commit()
