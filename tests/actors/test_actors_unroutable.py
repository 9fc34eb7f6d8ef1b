"""Jobs go only where their code is: a node that does not know a job gives it back uncharged, and gets it no more."""

from __future__ import annotations

import threading
import time

from kit import eventually, hours_from

from callboard.actors.leader import unroutable
from callboard.core.codec import SEALED
from callboard.core.definitions.signature_compat import mark
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.records import JobState, NewJob, Outcome, OutcomeKind, Plan
from callboard.core.scheduling.opening_hours import parse, set_hours

QUICK = {"session_ttl_s": 1.0}


class Finishes:
    """The outcomes that the store received, and the plans."""

    def __init__(self, store):
        self.finish, self.assign = store.finish, store.assign
        self.outcomes: list[Outcome] = []
        self.plans: list[Plan] = []
        store.finish, store.assign = self.on_finish, self.on_assign

    def on_finish(self, session, outcomes, started=()):
        self.outcomes += outcomes
        return self.finish(session, outcomes, started)

    def on_assign(self, epoch, plan, take_for=None):
        if plan.reroutes:
            self.plans.append(plan)
        return self.assign(epoch, plan, take_for)

    def not_known(self):
        return [outcome.held.id for outcome in self.outcomes if outcome.kind is OutcomeKind.NOT_KNOWN]


def wait_unroutable(bench, count):
    """Wait until jobs are unroutable."""
    eventually(
        lambda: sum(group.jobs for group in bench.store.unroutable_jobs().groups) == count,
        10.0,
        f"{count} on shelves: {bench.store.unroutable_jobs()}",
    )


def test_unroutable_jobs_of_a_closed_queue_wait_until_it_opens(bench):
    finishes = Finishes(bench.store)
    node = bench.node(names=("work",))
    bench.push(1, name="new")
    wait_unroutable(bench, 1)
    set_hours(bench.store, "default", parse(hours_from(2, 3)))
    node.events.wait("dispatcher.queue_closed")
    bench.node("n2", names=("new",))
    polls, read = [], bench.store.unroutable_jobs
    bench.store.unroutable_jobs = lambda: polls.append(1) or read()
    eventually(lambda: finishes.plans or len(polls) > 5, 20.0, "the leader reads unroutable jobs")
    assert finishes.plans == []
    set_hours(bench.store, "default", None)
    bench.wait_completed(1)


def test_a_job_that_no_node_knows_is_tried_once_and_waits_and_is_named(bench):
    finishes = Finishes(bench.store)
    node = bench.node(names=("work",))
    bench.push(3, name="new")
    wait_unroutable(bench, 3)
    (event,) = node.events.wait("dispatcher.unknown_job")
    assert (event["name"], event["queue"]) == ("new", "default")
    bench.push(40, prefix="k")
    bench.wait_completed(40)
    time.sleep(1.0)  # several polls of the leader: what must not happen can't be awaited
    assert sorted(finishes.not_known()) == ["j0", "j1", "j2"], "each was tried once, and not again"
    assert finishes.plans == []
    assert len(node.events.named("dispatcher.unknown_job")) == 1
    for number in range(3):
        record = bench.store.job(f"j{number}")
        assert (record.state, record.attempts, record.losses) == (JobState.DELAYED, 0, 0)


def test_a_job_that_neither_of_two_nodes_can_open_does_not_go_round_between_them(bench):
    finishes = Finishes(bench.store)
    nodes = [bench.node(name) for name in ("n1", "n2")]
    bench.store.push([NewJob(f"j{n}", "work", "default", SEALED + b"key!" + bytes(50)) for n in range(6)])
    wait_unroutable(bench, 6)
    eventually(lambda: sum(len(node.events.named("dispatcher.no_key")) for node in nodes) == 1, 10.0, "its event")
    bench.push(20, prefix="k")
    bench.wait_completed(20)
    time.sleep(1.0)  # several polls of the leader: what must not happen can't be awaited
    assert sorted(finishes.not_known()) == [f"j{n}" for n in range(6)], "each was tried once, by one of them"
    assert 1 <= sum(len(node.events.named("worker.no_key")) for node in nodes) <= 2, "one for a node, not for a job"
    assert {bench.store.job(f"j{n}").attempts for n in range(6)} == {0}


def test_when_a_node_comes_that_knows_them_all_run_there_at_their_first_attempt(bench):
    finishes = Finishes(bench.store)
    bench.node("old", names=("work",))
    bench.push(30, name="new")
    wait_unroutable(bench, 30)
    bench.push(30, prefix="k")
    bench.wait_completed(30)
    before = len(finishes.not_known())
    bench.node("new", names=("work", "new"))
    bench.wait_completed(60)
    assert len(finishes.not_known()) == before == 30, "none was given to the old node again"
    records = [bench.store.job(f"j{number}") for number in range(30)]
    assert {(record.node, record.attempts, record.losses, record.doubts) for record in records} == {("new", 1, 0, 0)}


def test_an_old_leader_gives_them_to_the_new_node_and_keeps_what_it_knows(bench):
    """Both serve the queue, the old one leads: a rolling deploy in its middle."""
    bench.node("old", names=("work",))
    bench.push(1, prefix="first")
    bench.wait_completed(1)
    bench.node("new", names=("work", "new"))
    bench.handler = lambda _job: time.sleep(0.01)
    for turn in range(10):
        bench.push(5, prefix=f"n{turn}-", name="new")
        bench.push(5, prefix=f"w{turn}-")
    bench.wait_completed(101)
    records = [bench.store.job(f"n{turn}-{number}") for turn in range(10) for number in range(5)]
    assert {(record.node, record.attempts, record.losses) for record in records} == {("new", 1, 0)}


def test_at_most_once_jobs_wait_there_too(bench):
    bench.node("old", names=("work",))
    bench.push(3, name="new", at_most_once=True)
    wait_unroutable(bench, 3)
    bench.node("new", names=("new",))
    bench.wait_completed(3)
    assert {(bench.store.job(f"j{n}").attempts, bench.store.job(f"j{n}").node) for n in range(3)} == {(1, "new")}


def test_a_process_that_does_not_know_what_its_node_registered_gets_it_again_slowly(bench):
    """Whatever the reason: it goes round, but not hot."""
    began_s, times = time.monotonic(), []

    def unknown(job):
        times.append(time.monotonic() - began_s)
        if len(times) < 6:
            raise RuntimeError(RunEnd(job.token, EndKind.UNKNOWN_JOB))

    bench.node()
    bench.handler = unknown
    bench.push(1)
    bench.wait_completed(1)
    record = bench.store.job("j0")
    assert (record.attempts, record.losses, record.doubts) == (1, 0, 0)
    assert len(times) == 6
    assert times[5] - times[1] > 0.39, "more slowly each time, up to the pause between two checks of the sessions"


def test_arguments_that_fit_nowhere_wait_and_are_named_and_tried_now_and_then(bench, monkeypatch):
    """A function with **kwargs takes more than its node can say."""
    monkeypatch.setattr(unroutable, "OFFER_S", 0.3)
    tries, fits = [], threading.Event()

    def handler(job):
        tries.append(job.id)
        if not fits.is_set():
            raise RuntimeError(RunEnd(job.token, EndKind.RAISED, permanent=True, result=mark("work", "x").encode()))

    node = bench.node()
    bench.handler = handler
    bench.store.push([NewJob("j0", "work", "default", b"\x81\xa1a\x81\xa1x\x01")])
    (event,) = node.events.wait("dispatcher.unknown_job")
    assert (event["name"], event["jobs"], event["needs"]) == ("work", 1, "a function that takes argument x")
    eventually(lambda: len(tries) >= 3, 10.0, "it is tried again")
    assert len(node.events.named("dispatcher.unknown_job")) == 1
    fits.set()
    bench.wait_completed(1)
    record = bench.store.job("j0")
    assert (record.attempts, record.losses, record.doubts) == (1, 0, 0)


def test_more_wait_than_a_node_has_room_for(bench):
    bench.node("old", names=("work",))
    bench.push(50, name="new")
    wait_unroutable(bench, 50)
    bench.node("new", slots=2, per_slot=1, names=("new",))
    bench.wait_completed(50, timeout_s=30.0)
    assert {bench.store.job(f"j{n}").node for n in range(50)} == {"new"}
