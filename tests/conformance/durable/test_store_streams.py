"""Streams, and the results of single steps, on each store. The rules are in docs/internals/durable.md."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from durable_rig import Days
from kit import eventually
from storekit import WAIT_S

import callboard
from callboard import current_job
from callboard.core.kv.kinds import DATA, STEP
from callboard.core.records import OutcomeKind
from callboard.queue import Queue
from callboard.reads import results, streams

pytestmark = pytest.mark.store_agnostic

GO = threading.Semaphore(0)


@pytest.fixture
def days(rig):
    return Days(rig)


def emit_words(*words):
    for word in words:
        current_job().emit(word)
    if "half" in words:
        raise ConnectionError
    return " ".join(words)


@callboard.job(name="streams.talk", max_attempts=2, retry_after=0)
def talk():
    job = current_job()
    job.emit("begins")
    job.step("one", emit_words, "a", "b")
    job.step("two", emit_words, "half" if job.attempt == 1 else "whole")


@callboard.job(name="streams.live")
def live():
    job = current_job()
    for word in "ab":
        assert GO.acquire(timeout=WAIT_S)
        job.step(word, emit_words, word)
    assert GO.acquire(timeout=WAIT_S)


def test_a_reader_resumes_behind_any_piece_and_the_stream_goes_with_its_job(days):
    job_id = days.queue.push(talk.bind())
    days.work()
    pieces = list(days.queue.stream(job_id))
    assert [piece[1:] for piece in pieces] == [
        (None, "begins", False),
        ("one", "a", False),
        ("one", "b", False),
        ("two", "half", False),
        ("two", None, True),
        ("two", "whole", False),
    ]
    for number, piece in enumerate(pieces, 1):
        assert list(days.queue.stream(job_id, after=piece.id)) == pieces[number:]
    days.rig.clock.advance(90 * 86_400)
    days.rig.store.prune(days.rig.epoch, 100)
    assert not days.rig.store.read_entries([], lengths_of=DATA).lengths
    with pytest.raises(callboard.NotFound):
        list(days.queue.stream(job_id, after=pieces[0].id))


def test_readers_are_notified_while_the_job_runs(days, monkeypatch):
    monkeypatch.setattr(streams, "_next_poll_s", lambda now_s, _: now_s + 3_600)
    monkeypatch.setattr(results, "POLL_S", 3_600)
    job_id, other = days.queue.push(live.bind()), Queue(days.rig.another(), "")
    pieces = other.stream(job_id, timeout=3 * WAIT_S)
    with ThreadPoolExecutor() as pool:
        step = pool.submit(other.result, job_id, 3 * WAIT_S, step="b")
        eventually(lambda: other.store.read_entries([], lengths_of=STEP).lengths, WAIT_S, "the step is waited for")
        run = pool.submit(days.execute, days.take())
        for word in "ab":
            piece = pool.submit(next, pieces)
            GO.release()
            assert piece.result(WAIT_S).value == word
        assert step.result(WAIT_S) == "b"
        GO.release()
        assert run.result().kind is OutcomeKind.COMPLETED
    pieces.close()


def test_an_old_run_adds_nothing(days):
    job_id = days.queue.push(talk.bind())
    old = days.take()
    days.finish(days.execute(old))
    new = days.take()
    ended = days.execute(new)
    days.execute(old)
    days.finish(ended)
    assert len(list(days.queue.stream(job_id))) == 6


@callboard.job(name="streams.one_step")
def one_step():
    current_job().step("one", emit_words, "a", "b")


@pytest.mark.parametrize("answer", ["comes", "is lost"])
def test_last_pieces_are_stored_once_and_with_the_result(days, monkeypatch, answer):
    store, kinds = days.rig.store, []
    apply_changes = store.apply_changes

    def record(changes, *args, **options):
        written = apply_changes(changes, *args, **options)
        if changes and changes[0].run:
            kinds.append({write.kind for write in changes[0].writes})
            if answer == "is lost" and len(kinds) == 1:
                raise callboard.StoreUnavailable("no answer came")
        return written

    monkeypatch.setattr("callboard.backends.durable.stream_writer._flusher.schedule", lambda _writer: None)
    monkeypatch.setattr("callboard.backends.durable.run_state._PAUSE_S", 0)
    monkeypatch.setattr(store, "apply_changes", record)
    job_id = days.queue.push(one_step.bind())
    days.work()
    assert (kinds if answer == "comes" else kinds[:1]) == [{STEP, DATA}]
    assert [piece[1:] for piece in days.queue.stream(job_id)] == [("one", "a", False), ("one", "b", False)]
