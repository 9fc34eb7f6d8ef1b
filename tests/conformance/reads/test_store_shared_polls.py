"""Concurrent waits for results share their reads, and each keeps its own outcome."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest
from kit import eventually
from storekit import BOOM

import callboard
from callboard.core.errors import JobFailed, NotFound, ResultLost, ResultTimeout, StoreUnavailable
from callboard.core.execution.result import encode_result
from callboard.core.records import OutcomeKind
from callboard.reads import results, shared_polls
from callboard.reads.shared_polls import polls_of

WAIT_S = 30.0
in_memory = pytest.mark.parametrize("rig", ["memory"], indirect=True)


class Program:
    """A program that waits in threads, or in tasks that each have an event loop."""

    def __init__(self, rig, threads, way):
        self.rig, self.threads, self.way = rig, threads, way
        self.queue, self.polls, self.session = callboard.Queue(rig.store, ""), polls_of(rig.store), rig.node()
        self.running = {}
        for name in ("await_end", "job_states"):
            setattr(rig.store, name, Mock(wraps=getattr(rig.store, name)))

    def run(self, *ids, **options):
        self.rig.push(*ids, **{"result_ttl_s": 60, **options})
        self.running |= {job.id: job for job in self.rig.run(self.session, len(ids))}

    def end(self, job_id, *kind, **outcome):
        self.rig.succeed(self.session, self.running[job_id], *kind, **outcome)

    def wait(self, job_id, timeout=2 * WAIT_S):
        if self.way == "thread":
            return self.threads.submit(self.queue.result, job_id, timeout)
        return self.threads.submit(asyncio.run, self.queue.aresult(job_id, timeout))

    def marked(self):
        return {call.args[0] for call in self.rig.store.await_end.call_args_list}

    def until_polled(self, *ids):
        eventually(
            lambda: any(set(ids) <= set(call.args[0]) for call in self.rig.store.job_states.call_args_list),
            WAIT_S,
            "one read has them all",
        )


@pytest.fixture(params=["task", "thread"])
def program(rig, monkeypatch, request):
    """Three waits for a slow job have just begun."""
    for module, name in (
        (shared_polls, "BUSY_S"),
        (shared_polls, "QUIET_S"),
        (results, "POLLED_MAX_S"),
        (results, "BACKED_UP_S"),
    ):
        monkeypatch.setattr(module, name, 3_600)
    monkeypatch.setattr(results, "POLL_S", 0.05)
    with ThreadPoolExecutor(16) as threads:
        made = Program(rig, threads, request.param)
        made.run("slow")
        slow = [made.wait("slow") for _ in range(3)]
        eventually(lambda: len(made.polls._latest) == 3 and made.marked(), WAIT_S, "they wait")
        yield made
        made.queue.close()
        assert all(isinstance(one.exception(WAIT_S), StoreUnavailable) for one in slow)
    assert made.polls._begun_s == made.polls._polled == made.polls._subscribed == {}


def test_one_poll_serves_all_and_a_slow_job_holds_up_nobody(program):
    program.run("late", "list", "none", "bad")
    late, first, second, none, bad = map(program.wait, ("late", "list", "list", "none", "bad"))
    program.until_polled("late", "list", "none", "bad")
    program.end("list", result=encode_result([1]))
    program.end("none")
    program.end("bad", OutcomeKind.FAILED, error=BOOM)
    assert [one.result(WAIT_S) for one in (first, second, none)] == [[1], [1], None]
    assert first.result() is not second.result()
    assert isinstance(bad.exception(WAIT_S), JobFailed)
    assert (late.done(), program.marked()) == (False, {"slow"})


def test_each_wait_has_its_own_error(program):
    program.run("expired", result_ttl_s=1)
    program.end("expired", result=encode_result(1))
    program.rig.clock.advance(2)
    waits = program.wait("expired"), program.wait("unknown"), program.wait("slow", 0.02), program.wait("slow", 0)
    assert [type(one.exception(WAIT_S)) for one in waits] == [ResultLost, NotFound, ResultTimeout, ResultTimeout]


@in_memory
@pytest.mark.parametrize("cause", ["quiet", "old", "error"])
def test_a_polled_wait_goes_on_with_a_subscription(program, monkeypatch, cause):
    if cause == "error":
        program.rig.store.job_states.side_effect = StoreUnavailable("it restarts")
    else:
        monkeypatch.setattr(*{"quiet": (shared_polls, "QUIET_S"), "old": (results, "POLLED_MAX_S")}[cause], 0.01)
    program.run("a")
    wait = program.wait("a")
    eventually(lambda: "a" in program.marked(), WAIT_S, "it has subscribed")
    program.end("a", result=encode_result(7))
    assert wait.result(WAIT_S) == 7


@in_memory
def test_one_poll_makes_up_for_lost_notifications(program, monkeypatch):
    monkeypatch.setattr(results, "POLLED_MAX_S", 0)
    program.rig.store.listen = Mock()
    program.run("a", "b")
    wait, _ = map(program.wait, "ab")
    program.until_polled("a", "b", "slow")
    program.end("a", result=encode_result(7))
    assert wait.result(WAIT_S) == 7
    assert [call.args for call in program.rig.store.await_end.call_args_list].count(("b",)) == 1


@in_memory
def test_a_cancelled_wait_leaves_another_for_its_job(program):
    program.run("a")
    other = program.wait("a")
    with pytest.raises(TimeoutError):
        asyncio.run(asyncio.wait_for(program.queue.aresult("a"), 0.02))
    program.end("a", result=encode_result(7))
    assert other.result(WAIT_S) == 7


@in_memory
def test_single_caller_never_waits_for_a_poll(rig):
    program = Program(rig, None, "thread")
    program.run("a")
    program.end("a", result=encode_result(7))
    assert [program.queue.result("a") for _ in range(10)] == [7] * 10
    rig.store.job_states.assert_not_called()
