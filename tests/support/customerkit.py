"""A customer whose name is in each kind of data, and the raw contents of a store."""

from __future__ import annotations

import re
import sqlite3
from contextlib import closing
from urllib.parse import urlsplit

from durable_rig import Days
from kit import ROOT
from servers import shared
from storecontents import everything

import callboard
from callboard import current_job
from callboard.actors.admin.commands import obey
from callboard.backends.result_files import result_files
from callboard.core.kv.kinds import KINDS
from callboard.core.kv.store import scan
from callboard.core.messages import SetKeyLimit, StopKey

UNDONE = []
OWN = {"tenant": "{name}", "tags": ["customer:{name}"]}


@callboard.job(name="customer.echo")
def echo(text, times=1):
    return text * times


@callboard.job(name="customer.undo")
def undo(name):
    UNDONE.append(name)


@callboard.job(name="customer.ask")
def ask(name):
    return name, current_job().receive(f"answer of {name}", question=f"Pay {name}?")


@callboard.job(name="customer.chat", serial="chat:{name}", limit="api:{name}", strict=True, **OWN)
def chat(name, then=""):
    job = current_job()
    job.compensate("undo", undo.bind(name))
    job.step("large", lambda: name * 20_000)
    job.progress(0.5, name)
    job.emit(name)
    job.publish(f"status of {name}", name)
    job.run("child", echo.bind(name), parent_close_policy="cancel")
    if then == "fail":
        raise callboard.PermanentError(name)
    if then == "wait":
        job.run("ask", ask.bind(name), parent_close_policy="cancel")
    job.state["history"] = [*job.state.get("history", ()), name]
    return name * 20_000


@callboard.job(name="customer.listen", serial="chat:{name}", limit={"api:{name}": 2}, strict=True, **OWN)
def listen(name):
    if current_job().take(f"message of {name}", timeout=0):
        current_job().continue_as_new()


def engine_with_files(rig, folder):
    UNDONE.clear()
    vars(rig.store)["result_files"] = result_files(str(folder))
    return Days(rig)


def add_customer(engine, name):
    """Leave jobs in each state, all with the customer's tenant, tag and serial key."""
    store, queue = engine.rig.store, engine.queue

    def push(label, then="", **options):
        return queue.push(chat.bind(name, then), id=f"{label}:{name}", **options)

    for command in (
        SetKeyLimit(f"api:{name}", 5, 100, 60.0),
        StopKey(f"api:{name}", reason=name),
        StopKey(f"api:{name}", stopped=False),
    ):
        obey(store, command, "ada", print)
    push("completed", unique=callboard.Unique(f"welcome:{name}", period=30 * 86_400))
    push("failed", "fail")
    queue.push(callboard.chain(chat.bind(name), chat.bind(name)), id=f"workflow:{name}")
    queue.post(listen.bind(name), name, id=f"taken by {name}")
    for after_s in (0, 2, 60):
        engine.work(after_s)
    push("asleep", "wait")
    engine.work()
    queue.send(f"asleep:{name}", f"unread by {name}", name)
    push("waiting", expires=90 * 86_400)
    for to in (f"asleep:{name}", listen.bind(name)):
        queue.post(to, name, id=f"unread by {name}")
    for label in ("replaced", "delayed"):
        queue.send(push(label, delay=3_600, unique=callboard.Unique(f"remind:{name}", replace=True)), name, name)
    store.cancel(push("cancelled"))
    for _ in range(2):
        push("purged", queue="purged")
        store.purge("purged")
    queue.push(chat.bind(name), unique=callboard.Unique(f"typing:{name}", debounce=3_600))


def entries(store):
    """Return all entries by kind. They are sorted, since a scan on Redis has no stable order, and may repeat some."""
    found = {kind: {one for page in scan(store, kind, 500) for one in page} for kind in KINDS}
    return {kind: sorted(some) for kind, some in found.items() if some}


def before_write(monkeypatch, store, action):
    write = store.apply_changes

    def overtaken(*args, **options):
        monkeypatch.setattr(store, "apply_changes", write)
        action()
        return write(*args, **options)

    monkeypatch.setattr(store, "apply_changes", overtaken)


def raw_rows(rig):
    """Return all rows or keys of a store as text, read without callboard where it has a driver."""
    if rig.place.name == "memory":
        store = getattr(rig.store, "_inner", rig.store)
        table = store._table
        rows = [
            *store.records(list(table.by_id)),
            *table.remembered.items(),
            *table.feed.values(),
            *table.wait_lists,
            table.unique.holders(),
            *(one for some in entries(rig.store).values() for one in some),
        ]
    elif rig.place.name == "redis":
        import redis  # noqa: PLC0415

        with redis.Redis.from_url(shared.url("redis")) as admin:
            rows = [
                (key, one)
                for key, value in everything(rig, admin).items()
                for one in (value.items() if isinstance(value, dict) else value)
            ]
    else:
        schema = ROOT / f"backends/store/sql/schemas/{rig.place.name.replace('mysql', 'mariadb')}.sql"
        with closing(_connect(rig.place)) as connection:
            rows, cursor = [], connection.cursor()
            for table in re.findall(r"TABLE (?:IF NOT EXISTS )?(callboard_\w+) \(", schema.read_text()):
                cursor.execute(f"SELECT * FROM {table}")  # noqa: S608
                rows += [(table, row) for row in cursor.fetchall()]
    return list(map(repr, rows))


def _connect(place):
    if place.name == "sqlite":
        return sqlite3.connect(place.address)
    if place.name == "postgresql":
        import psycopg  # noqa: PLC0415

        return psycopg.connect(place.address)
    import pymysql  # noqa: PLC0415

    url = urlsplit(place.address)
    return pymysql.connect(
        host=url.hostname, port=url.port, user=url.username, password=url.password, database=url.path[1:]
    )
