"""`queue.schedules` on every store: its calls, the caller's transaction, the index, and the code's options."""

from __future__ import annotations

import asyncio
import sqlite3
from contextlib import closing
from dataclasses import replace

import psycopg
import pytest
from mariadbkit import connect as connect_mariadb

import callboard
from callboard.control.commands import carry_out
from callboard.core.body import read_body
from callboard.core.definitions.options import JOB_OPTIONS, parse_options
from callboard.core.definitions.ownership import App
from callboard.core.errors import Conflict, InvalidArgument, NotFound
from callboard.core.kv.compare_and_set import ask_guard, move_guard
from callboard.core.kv.kinds import SCHEDULE_GUARD
from callboard.core.kv.values import Change, Drop
from callboard.core.messages import RunSchedule
from callboard.core.records import NodeInfo
from callboard.core.registry import registry
from callboard.core.scheduling import cron_index, debounce
from callboard.core.scheduling.cron_format import CRON, encrypted, entry_put
from callboard.core.scheduling.cron_reads import (
    due_schedules,
    read_requests,
    read_schedules,
    skipped_schedules,
    upcoming_schedules,
)
from callboard.core.scheduling.cron_ticks import fire_ticks, rebuild_index
from callboard.core.scheduling.current_options import store_options
from callboard.core.scheduling.schedule import due, ticks_of
from callboard.core.scheduling.stored_cron import apply_requests
from callboard.queue import Queue

HOUR_S = 3_600.0


@callboard.job(name="schedules_sync", tenant="{customer}")
def sync(customer: str, full: bool = False):  # noqa: FBT001, FBT002 - a job's arguments
    """Never run here."""


@pytest.fixture
def queue(rig):
    list(rebuild_index(rig.store))
    return Queue(rig.store, "memory://schedules")


@pytest.fixture
def schedules(queue):
    return queue.schedules


@pytest.fixture
def connection(rig):
    address = str(rig.place.address or "")
    if not hasattr(rig.store, "push_within"):
        return None
    if address.startswith("postgres"):
        return psycopg.connect(address)
    if address.startswith(("mariadb", "mysql")):
        found = connect_mariadb(address)
        found.autocommit(False)  # noqa: FBT003 - the driver's signature
        return found
    return sqlite3.connect(address.removeprefix("sqlite:///"))


def tick(rig, after_s=HOUR_S):
    """Let time pass, fire what the index says is due, and return the ids of the ticks' jobs."""
    rig.clock.advance(after_s)
    now_ms = rig.store.store_now_ms()
    ticks = [one for row in due_schedules(rig.store, now_ms, 100).rows for one in ticks_of(row, due(row, now_ms))]
    assert all(fire_ticks(rig.store, rig.epoch, ticks))
    return [job.id for one in ticks for job in one.jobs]


def names(entries):
    return [entry.name for entry in entries]


def is_indexed(rig):
    return cron_index.is_indexed(rig.store.read_entries([ask_guard(SCHEDULE_GUARD)]).entries[0])


def deploy(rig, program="app:shop", module=__name__, **options):
    """Start a node whose code gives the job these options."""
    parsed = parse_options(options, allowed=JOB_OPTIONS, is_definition=True)
    store_options(rig.store, App(program, [replace(registry.spec("schedules_sync"), options=parsed, module=module)]))


@pytest.mark.commit("sealed")
def test_an_entry_from_creation_to_deletion(rig, schedules):
    assert schedules.get("sync:7") is None
    schedules.put("sync:7", sync.bind("acme"), "0 * * * *", timezone="Europe/Berlin")
    schedules.put("sync:8", sync.bind("initech"), "@yearly")
    entry = schedules.get("sync:7")
    assert (entry.arguments, entry.tenant, entry.missed, entry.last_job) == ({"customer": "acme"}, "acme", "once", None)
    assert 0 < entry.next_tick.timestamp() * 1000 - rig.store.store_now_ms() <= HOUR_S * 1000
    assert (names(schedules.list()), schedules.list(tenant="acme")) == (["sync:7", "sync:8"], [entry])
    assert tick(rig, 0) == [], "nothing from the past"

    (job_id,) = tick(rig, 50 * HOUR_S)
    assert schedules.get("sync:7").last_job == job_id
    schedules.pause("sync:7")
    schedules.put("sync:7", sync.bind("globex"), "30 * * * *")
    assert (tick(rig), schedules.get("sync:7").next_tick, schedules.get("sync:7").last_job) == ([], None, job_id)
    assert [names(schedules.list(tenant=one)) for one in ("acme", "globex")] == [[], ["sync:7"]]
    schedules.resume("sync:7")
    assert (tick(rig, 0), len(tick(rig))) == ([], 1)

    assert (schedules.remove("sync:7"), schedules.remove("sync:7")) == (True, False)
    assert (tick(rig), schedules.list(tenant="globex")) == ([], [])
    for change in (schedules.pause, schedules.resume):
        with pytest.raises(NotFound, match="sync:7"):
            change("sync:7")
    assert is_indexed(rig)


def test_each_call_has_an_async_twin(schedules):
    async def life():
        await schedules.aput("sync:7", sync.bind("acme"), "CRON_TZ=Asia/Tokyo 0 6 * * *", priority=3)
        await schedules.apause("sync:7")
        (paused,) = await schedules.alist(tenant="acme")
        await schedules.aresume("sync:7")
        entry = await schedules.aget("sync:7")
        return paused.paused, entry.paused, entry.timezone, await schedules.aremove("sync:7")

    assert asyncio.run(life()) == (True, False, "Asia/Tokyo", True)


@pytest.mark.whole_matrix
def test_changes_commit_or_roll_back_with_the_callers_transaction(rig, schedules, connection):
    if connection is None:
        with closing(sqlite3.connect(":memory:")) as other, pytest.raises(InvalidArgument, match="transaction"):
            schedules.put("new", sync.bind("acme"), "@hourly", connection=other)
        assert schedules.list() == []
        return
    for name in ("gone", "paused"):
        schedules.put(name, sync.bind("acme"), "@hourly")
    before = schedules.list()
    with closing(connection):
        for end in (connection.rollback, connection.commit):
            schedules.put("new", sync.bind("acme"), "@hourly", connection=connection)
            schedules.pause("new", connection=connection)
            schedules.resume("new", connection=connection)
            schedules.pause("paused", connection=connection)
            assert [schedules.remove("gone", connection=connection) for _ in range(2)] == [True, False]
            assert names(schedules.list(tenant="acme", connection=connection)) == ["new", "paused"]
            assert schedules.list() == before
            end()
    after = schedules.list(tenant="acme")
    assert [(entry.name, entry.paused) for entry in after] == [("new", False), ("paused", True)]
    assert apply_requests(rig.store, read_requests(rig.store, None)) == 3
    assert (schedules.list(tenant="acme"), read_requests(rig.store, None)) == (after, [])
    assert [job_id.split(":")[1] for job_id in tick(rig)] == ["new"]


def test_an_open_transaction_holds_up_no_tick_and_a_later_change_comes_after_it(rig, schedules, connection):
    if connection is None:
        return
    schedules.put("sync:7", sync.bind("acme"), "@hourly")
    assert rig.epoch
    with closing(connection):
        schedules.put("sync:7", sync.bind("acme", full=True), "@daily", connection=connection)
        if not isinstance(connection, sqlite3.Connection):  # which has one writer at a time
            assert len(tick(rig)) == 1
        connection.commit()
    schedules.pause("sync:7")
    entry = schedules.get("sync:7")
    assert (entry.cron, entry.paused, read_requests(rig.store, None)) == ("0 0 * * *", True, [])


def test_a_transaction_waits_until_no_node_of_the_last_release_runs(rig, schedules, connection):
    if connection is None:
        return
    session = rig.store.open_session(NodeInfo("old", "old", version="1.5.0"), 5.0, ())
    with closing(connection):
        with pytest.raises(Conflict, match="upgrade all nodes"):
            schedules.put("sync:7", sync.bind("acme"), "@hourly", connection=connection)
        schedules.put("sync:8", sync.bind("acme"), "@hourly")
        rig.store.close_session(session)
        schedules.put("sync:7", sync.bind("acme"), "@hourly", connection=connection)
        connection.commit()
    assert names(schedules.list()) == ["sync:7", "sync:8"]


def test_a_new_expression_first_pushes_the_tick_that_is_due(rig, schedules, connection):
    schedules.put("sync:7", sync.bind("acme"), "@hourly", tenant=False)
    rig.clock.advance(HOUR_S)
    schedules.put("sync:7", sync.bind("acme"), "@yearly", tenant=False, connection=connection)
    if connection is not None:
        with closing(connection):
            connection.commit()
        apply_requests(rig.store, read_requests(rig.store, None))
    assert rig.store.counts(["default"])[0].ready == 1


@pytest.mark.commit("sealed")
def test_options_follow_the_deployed_code_unless_the_entry_sets_them(rig, queue, schedules):
    own = {
        "queue": "vip",
        "unique": callboard.Unique("mine", period=60),
        "retry_after": [1, 2],
        "limit": {"api": 2},
        "tags": [],
        "headers": {"by": "cron"},
    }
    schedules.put("plain", sync.bind("acme"), "@hourly")
    schedules.put("own", sync.using(priority=7).bind("acme"), "@hourly", **own)
    code = {"queue": "syncs", "unique": "sync:{customer}", "tenant": "t-{customer}", "tags": ["a"], "priority": 1}
    deploy(rig, **code, retry_after=30, timeout=9)
    deploy(rig, "app:other", "other.jobs", queue="theirs")  # another app's job of this name
    today = {**code, "unique": "sync:acme", "tenant": "t-acme", "retry_after": 30, "timeout": 9}
    for row, options in zip(read_schedules(rig.store), ({**today, **own, "priority": 7}, today), strict=True):
        pushed = queue.prepare(sync.bind("acme"), {**options, "id": row.name})
        assert (replace(row.job, body=b""), read_body(row.job.body)) == (
            replace(pushed, body=b""),
            read_body(pushed.body),
        )
    for _ in ("before the index is rebuilt", "after"):
        assert [names(schedules.list(tenant=one)) for one in ("acme", "t-acme")] == [[], ["own", "plain"]]
        list(rebuild_index(rig.store))
    assert sorted(rig.store.job(job_id).queue for job_id in tick(rig)) == ["syncs", "vip"]


def test_an_entry_that_does_not_fit_the_code_keeps_its_options(rig, schedules):
    schedules.put("sync:7", sync.bind("acme"), "@hourly")
    deploy(rig, queue="syncs", unique="{region}")
    (row,) = read_schedules(rig.store)
    assert (row.job.queue, "region" in row.misfit, len(tick(rig))) == ("default", True, 1)


def test_the_last_job_is_one_that_exists(rig, schedules):
    schedules.put("sync:7", sync.bind("acme"), "@hourly", unique="sync")
    (first,) = tick(rig)
    tick(rig)
    entry = schedules.get("sync:7")
    assert (entry.last_job, entry.skipped) == (first, "another job holds the unique key 'sync'")
    assert names(skipped_schedules(rig.store, 10).rows) == ["sync:7"]
    carry_out(rig.store, RunSchedule("sync:7", "refused"))
    assert schedules.get("sync:7").last_job == first
    rig.store.cancel(first)
    carry_out(rig.store, RunSchedule("sync:7", "by-hand"))
    assert schedules.get("sync:7").last_job == "by-hand"
    rig.store.cancel("by-hand")
    (last,) = tick(rig)
    entry = schedules.get("sync:7")
    assert (entry.last_job, entry.skipped, skipped_schedules(rig.store, 10).rows) == (last, "", ())


def test_what_the_last_release_writes_is_seen_at_once_and_then_indexed(rig, queue, schedules):
    for name in ("gone", "stays"):
        schedules.put(name, sync.bind("acme"), "@hourly")
    debounce.push(rig.store, "key", queue.prepare(sync.bind("x"), {}), 5.0)
    assert is_indexed(rig), "this release's other writers leave the index alone"
    theirs = entry_put(encrypted(rig.store, read_schedules(rig.store)[0]._replace(name="theirs")))
    rig.store.apply_changes([Change([theirs, Drop(CRON, "gone"), move_guard(SCHEDULE_GUARD)])])
    for indexed in (False, True):
        assert is_indexed(rig) is indexed
        assert names(schedules.list(tenant="acme")) == ["stays", "theirs"]
        assert len(tick(rig)) == 2
        list(rebuild_index(rig.store))
    assert rig.store.read_entries([], lengths_of=cron_index.NEXT).lengths == {"": 2}


def test_an_index_is_not_complete_if_the_last_release_writes_meanwhile(rig, schedules, monkeypatch):
    monkeypatch.setattr("callboard.core.scheduling.cron_ticks._INDEX_PAGE", 1)
    schedules.put("sync:7", sync.bind("acme"), "@hourly")
    for _ in rebuild_index(rig.store):
        rig.store.apply_changes([Change([move_guard(SCHEDULE_GUARD)])])
    assert not is_indexed(rig)


@pytest.mark.parametrize("indexed", [True, False])
def test_pages_have_each_entry_once_by_its_next_tick(rig, schedules, indexed):
    for number in range(7):
        schedules.put(f"same{number}", sync.bind("acme"), "0 0 29 2 *")
    schedules.put("soon", sync.bind("acme"), "@every 1s")
    schedules.pause("same0")
    if not indexed:
        rig.store.apply_changes([Change([move_guard(SCHEDULE_GUARD)])])
    pages, start = [], 0
    while start is not None:
        rows, start = upcoming_schedules(rig.store, 3, start)
        pages.append(names(rows))
    assert ([len(page) for page in pages], pages[0][0], pages[-1][-1]) == ([3, 3, 2], "soon", "same0")
    assert sorted(name for page in pages for name in page) == names(schedules.list())
