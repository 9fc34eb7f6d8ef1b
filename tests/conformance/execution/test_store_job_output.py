"""A job's output is stored within limits, and deleted with the job."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

import pytest
from kit import eventually

import callboard
from callboard.actors.pool import output_writer
from callboard.core.errors import StoreUnavailable
from callboard.core.execution import output
from callboard.core.execution.output import Line, Printed
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import Change, InList, Put
from callboard.core.records import Completed, JobState
from callboard.queue import Queue

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = pytest.mark.store_agnostic


@callboard.job(name="printed.speaks")
def speaks(number: int) -> None:
    del number


def lines(*texts: str, at_ms: int = 1, attempt: int = 1) -> Printed:
    return Printed([Line(at_ms, attempt, "stdout", text) for text in texts])


def texts(rig: Rig, job_id: str = "a") -> list[str]:
    return [line.text for line in output.read(rig.store, job_id).lines]


def test_lines_of_all_runs_are_kept_by_time_once_and_go_with_the_job(rig: Rig):
    rig.push("a")
    session = rig.node()
    run = rig.run_one(session)
    assert output.keep(rig.store, {"a": lines("later", at_ms=9, attempt=2), "none": lines("x")}) == ["none"]
    rig.succeed(session, run)
    for _ in range(2):
        assert output.keep(rig.store, {"a": lines("a secret", "a secret")}) == []
    assert texts(rig) == ["a secret", "a secret", "later"]
    ((kept,),) = getattr(rig.store, "_inner", rig.store).read_entries([InList(DATA, "a")]).entries
    assert (b"a secret" in kept.data) is not hasattr(rig.store, "sealing")
    rig.clock.advance(1)
    rig.store.prune_finished()
    assert rig.store.read_entries([InList(DATA, "a")]).entries == ((),)


def test_jobs_of_a_batch_keep_their_own_lines_while_they_run_and_afterwards(rig: Rig):
    ids = Queue(rig.store, "memory://printed", "q").push_many(map(speaks.bind, range(6)))
    session = rig.node()
    runs = rig.run(session, 6)
    assert output.keep(rig.store, {ids[1]: lines("runs")}) == []
    assert rig.store.finish(session, [Completed(runs[0].held, 6)]).applied == 6
    assert output.keep(rig.store, {ids[1]: lines("late", at_ms=2), ids[3]: lines("3"), ids[4]: lines("4")}) == []
    assert [texts(rig, one) for one in ids] == [[], ["runs", "late"], [], ["3"], ["4"], []]
    assert [rig.state(one) for one in ids] == [JobState.COMPLETED] * 6
    rig.clock.advance(1)
    assert rig.store.prune_finished() == 6
    assert rig.store.read_entries([], lengths_of=DATA).lengths == {}


def test_the_newest_lines_are_kept_and_the_others_counted(rig: Rig):
    rig.push("a", "b")
    output.keep(rig.store, {"a": lines(*map(str, range(400))), "b": lines(*["ü" * 1_000] * 20)})
    output.keep(rig.store, {"a": lines(*map(str, range(400, 700)), at_ms=2)})
    assert (texts(rig), output.read(rig.store, "a").earlier) == (list(map(str, range(200, 700))), 200)
    assert (len(texts(rig, "b")), output.read(rig.store, "b").earlier) == (16, 4)


def test_foreign_data_is_reported_and_replaced(rig: Rig):
    rig.push("a")
    rig.store.apply_changes([Change([Put(DATA, "output a", b"\x92\x00\x91\x01", "a")], owner="a")])
    assert output.read(rig.store, "a").unreadable == "another program has written it"
    output.keep(rig.store, {"a": lines("new")})
    assert texts(rig) == ["new"]


class Away:
    """A store that is unreachable until the test restores it."""

    def __init__(self, store) -> None:
        self._store, self.back, self.asked = store, threading.Event(), threading.Event()

    def __getattr__(self, name: str):
        self.asked.set()
        if not self.back.is_set():
            raise StoreUnavailable("away")
        return getattr(self._store, name)


def test_output_buffer_is_bounded_and_reports_lost_lines(rig: Rig, monkeypatch):
    monkeypatch.setattr(output_writer, "PAUSE_S", 0.01)
    rig.push("a", "b")
    store, lost = Away(rig.store), []
    writer = output_writer.OutputWriter(store, rig.clock, lambda *reported: lost.append(reported))
    writer.add("a", 1, "job.output", {"stream": "stdout", "line": "x" * 3_000 + "\ud800"})
    assert store.asked.wait(30)
    writer.add("a", 1, "job.output_dropped", {"lines": 7})
    writer.add("a", 1, "job.output", {"stream": "stderr", "line": "last"})
    monkeypatch.setattr(output_writer, "WAITING_MAX", 0)
    writer.add("b", 1, "job.output", {"stream": "stdout", "line": "no room"})
    store.back.set()
    eventually(lambda: len(texts(rig)) == 3, 30, "the lines are written")
    writer.close()
    assert texts(rig) == ["x" * 2_000 + "…", "7 lines came too fast to be kept", "last"]
    assert (texts(rig, "b"), lost) == ([], [(1, "jobs print faster than their lines are written")])
