"""A search lists each job once, also while jobs change their states."""

from __future__ import annotations

from itertools import count
from typing import TYPE_CHECKING

import pytest

from callboard import Queue, QueueError
from callboard.core.records import OutcomeKind

if TYPE_CHECKING:
    from storekit import Rig


def after_each_read(rig: Rig, monkeypatch, action) -> Queue:
    """Return a queue that calls `action` after each listing and, on Redis, after each of its scripts."""
    store = rig.another()
    inner = getattr(store, "_inner", store)
    name = "_call" if hasattr(inner, "_call") else "jobs"
    original = getattr(inner, name)

    def read(*args):
        found = original(*args)
        action()
        return found

    monkeypatch.setattr(inner, name, read)
    return Queue(store, "")


def test_search_finds_jobs_that_move_between_its_reads(rig: Rig, monkeypatch):
    job_ids = [f"job{number}" for number in range(10)]
    rig.push(*job_ids)
    session = rig.node()
    running = list(rig.run(session, 10))

    def snooze_one():
        if running:
            rig.finish(session, running.pop(), OutcomeKind.SNOOZED, delay_s=60.0)

    assert [job.id for job in after_each_read(rig, monkeypatch, snooze_one).jobs()] == job_ids[::-1]


def test_job_that_leaves_a_state_does_not_end_the_listing(rig: Rig, monkeypatch):
    rig.push(*"abcde")
    reads = count()
    queue = after_each_read(rig, monkeypatch, lambda: next(reads) or rig.store.cancel("e"))
    page = queue.jobs(state="ready", limit=2)
    assert len(page) == 2
    assert [job.id for job in (*page, *queue.jobs(state="ready", before=page.next))][-4:] == list("dcba")


def test_pages_of_any_state_are_newest_first(rig: Rig):
    rig.push(*"abcde")
    rig.push("f", delay_s=60.0)
    rig.push("other", queue="elsewhere")
    session = rig.node()
    rig.finish(session, rig.run(session, 2)[0])
    rig.assign(session)
    rig.store.cancel("e")
    assert [job.id for job in rig.store.jobs(None, "q", 4)] == list("fedc")
    assert [job.id for job in rig.store.jobs(None, "q", 4, "c")] == list("ba")


def test_malformed_id_raises_no_error_of_a_driver(rig: Rig):
    queue = Queue(rig.store, "")
    for job_id in ("", "a\0", "\ud800", "x" * 5_000):
        for call in (
            queue.job,
            queue.cancel,
            queue.steps,
            queue.failed.retry,
            lambda one: queue.result(one, 0),
            lambda one: queue.send(one, "paid"),
        ):
            with pytest.raises(QueueError):
                call(job_id)
