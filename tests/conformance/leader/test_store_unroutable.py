"""Jobs that a node does not know wait, uncharged, for a node that does, and go to no other."""

from __future__ import annotations

import threading

import pytest
from storekit import WAIT_S, Rig, claim, held, ids

from callboard.actors.leader.unroutable import with_needs
from callboard.core.definitions.signature_compat import mark as mark_of
from callboard.core.errors import StaleEpoch
from callboard.core.leader.unroutable import digest, takes, unknown, unroutable_list
from callboard.core.records import (
    Assignment,
    CancelResult,
    JobState,
    NewJob,
    Outcome,
    OutcomeKind,
    Plan,
    Released,
    RerouteAssignment,
    UnroutableGroup,
    UnroutableJobs,
)
from callboard.core.storage.payload_keys import UNSEALED, mark

NAME = "app.work"
UNROUTABLE_LIST = unroutable_list("q", NAME)


def check_nobody_else_is_given_it(rig: Rig) -> None:
    """An unroutable job is not charged and not ready; it is found by its name and assigned as the plan says."""
    rig.push("a")
    old = rig.node("old", known=("other",))
    rig.mark_unroutable(old, rig.get_one(old))
    record = rig.record("a")
    assert (record.state, record.attempts, record.losses, record.doubts) == (JobState.DELAYED, 0, 0, 0)
    assert rig.store.survey(rig.epoch, 10).ready == {}, "nobody is given it by number"
    rig.clock.advance(100_000.0)
    assert rig.store.promote_due(rig.epoch, 10).moved == 0
    assert rig.assign(old, 5).assigned == {}
    new = rig.node("new", known=(NAME,))
    assert rig.store.unroutable_jobs() == UnroutableJobs(
        (UnroutableGroup("q", NAME, UNROUTABLE_LIST, 1),),
        {old: frozenset({digest("other")}), new: frozenset({digest(NAME)})},
    )
    assert rig.reroute(new).assigned == {new: 1}
    assert rig.store.unroutable_jobs() == UnroutableJobs()
    (job,) = rig.take(new)
    rig.begin(new, job)
    assert (job.id, job.attempt, job.losses) == ("a", 1, 0)
    rig.succeed(new, job)
    assert (rig.state("a"), rig.record("a").attempts) == (JobState.COMPLETED, 1)


def test_nobody_else_is_given_it(rig: Rig):
    check_nobody_else_is_given_it(rig)


def test_unroutable_list_has_one_queue_and_one_name(rig: Rig):
    check_unroutable_list_per_queue_and_name(rig)


def check_unroutable_list_per_queue_and_name(rig: Rig) -> None:
    rig.push("a1", "a2", name="one")
    rig.push("b", name="two")
    rig.push("c", queue="r", name="one")
    old = rig.node("old", "q", "r")
    rig.mark_unroutable(old, *rig.get(old, 3), *rig.get(old, 1, "r"))
    found = {(group.queue, group.name, group.list_name, group.jobs) for group in rig.store.unroutable_jobs().groups}
    assert found == {
        ("q", "one", unroutable_list("q", "one"), 2),
        ("q", "two", unroutable_list("q", "two"), 1),
        ("r", "one", unroutable_list("r", "one"), 1),
    }
    assert rig.reroute(old, 5, "q", "none").assigned == {}
    assert rig.reroute(old, 5, "q", "two").assigned == {old: 1}
    assert ids(rig.take(old)) == ["b"]
    assert rig.reroute(old, 5, "r", "one").assigned == {old: 1}
    assert ids(rig.take(old, "r")) == ["c"]
    assert rig.reroute(old, 5, "q", "one").assigned == {old: 2}
    assert ids(rig.take(old)) == ["a1", "a2"]


def test_those_first_that_were_pushed_first_and_no_more_than_there_is_room(rig: Rig):
    rig.push("a", "b", "c", "d")
    old = rig.node("old")
    rig.mark_unroutable(old, *reversed(rig.get(old, 4)))
    new = rig.node("new", capacity=3)
    assert rig.reroute(new, 2).assigned == {new: 2}
    assert ids(rig.take(new)) == ["a", "b"]
    assert rig.reroute(new, 2).assigned == {new: 1}, "its pool has room for one more"
    assert rig.reroute(new, 2).assigned == {}
    assert rig.counts().delayed == 1


def test_nothing_of_a_paused_queue_or_to_a_node_that_drains_or_is_gone(rig: Rig):
    rig.push("a")
    old = rig.node("old")
    rig.mark_unroutable(old, rig.get_one(old))
    rig.store.set_paused("q", paused=True)
    assert rig.reroute(old).assigned == {}
    assert [group.paused for group in rig.store.unroutable_jobs().groups] == [True]
    rig.store.set_paused("q", paused=False)
    rig.store.set_draining("old", draining=True)
    assert rig.reroute(old).assigned == {}
    rig.store.set_draining("old", draining=False)
    rig.store.close_session(old)
    assert rig.reroute(old).assigned == {}
    assert rig.counts().delayed == 1


def test_a_reroute_uses_the_plans_extra_capacity(rig: Rig):
    rig.push("a")
    session = rig.node(capacity=1)
    rig.mark_unroutable(session, rig.get_one(session))
    rig.push("b")
    rig.get_one(session)
    plan = Plan(reroutes=(RerouteAssignment(session, "q", "q", UNROUTABLE_LIST, 1),))
    assert rig.store.assign(rig.epoch, plan).assigned == {}
    assert rig.store.assign(rig.epoch, plan._replace(extra_capacity=((session, "q", 1),))).assigned == {session: 1}


def test_deposed_leader_cannot_reroute(rig: Rig):
    rig.push("a")
    session = rig.node()
    rig.mark_unroutable(session, rig.get_one(session))
    old = rig.depose()
    with pytest.raises(StaleEpoch):
        rig.store.assign(old, Plan(reroutes=(RerouteAssignment(session, "q", "q", UNROUTABLE_LIST, 1),)))
    assert rig.state("a") is JobState.DELAYED


def test_the_same_report_again_is_one_success_and_a_stale_one_changes_nothing(rig: Rig):
    rig.push("a")
    session = rig.node()
    job = rig.get_one(session)
    rig.mark_unroutable(session, job)
    rig.mark_unroutable(session, job)
    rig.reroute(session)
    receipt = rig.store.finish(session, [Outcome(held(job), OutcomeKind.NOT_KNOWN, shelf=UNROUTABLE_LIST)])
    assert receipt.stale == (held(job),)
    assert rig.state("a") is JobState.ASSIGNED


def test_unroutable_job_becomes_ready_in_its_turn(rig: Rig):
    rig.push("a")
    old = rig.node("old")
    rig.mark_unroutable(old, rig.get_one(old))
    rig.clock.advance(1.0)
    rig.push("b")
    rig.clock.advance(1.0)
    doomed = rig.node("doomed")
    rig.reroute(doomed)
    assert rig.end(doomed) == Released(1, 0)
    assert rig.state("a") is JobState.READY
    assert rig.record("a").list_name == "q"
    rig.clock.advance(1.0)
    rig.push("c")
    assert ids(rig.get(old, 3)) == ["b", "a", "c"], "its turn is by when a node was found that knows it"


def test_unroutable_job_can_be_cancelled_purged_and_expired(rig: Rig):
    rig.push("a", "b")
    rig.push("e", expires_s=10.0)
    session = rig.node()
    rig.mark_unroutable(session, *rig.get(session, 3))
    assert rig.store.cancel("a") is CancelResult.CANCELLED
    rig.clock.advance(11.0)
    assert rig.reroute(session, 1, "q", "app.none").assigned == {}
    assert rig.store.promote_due(rig.epoch, 10).expired == 1
    assert (rig.state("a"), rig.state("e")) == (JobState.CANCELLED, JobState.CANCELLED)
    assert rig.store.purge("q") == 1
    assert rig.store.unroutable_jobs() == UnroutableJobs()
    assert rig.reroute(session, 5).assigned == {}


def test_expired_job_is_not_rerouted(rig: Rig):
    rig.push("e", expires_s=10.0)
    session = rig.node()
    rig.mark_unroutable(session, rig.get_one(session))
    rig.clock.advance(11.0)
    assert rig.reroute(session).assigned == {}


def test_job_being_cancelled_does_not_become_unroutable(rig: Rig):
    rig.push("a")
    session = rig.node()
    job = rig.get_one(session)
    assert rig.store.cancel("a") is CancelResult.REQUESTED
    rig.mark_unroutable(session, job)
    assert rig.state("a") is JobState.CANCELLED


def test_at_most_once_and_unique_jobs_wait_there_like_others(rig: Rig):
    rig.push("once", at_most_once=True)
    rig.push("keyed", unique="k")
    session = rig.node()
    rig.mark_unroutable(session, *rig.get(session, 2))
    assert (rig.state("once"), rig.state("keyed")) == (JobState.DELAYED, JobState.DELAYED)
    assert rig.push("other", unique="k").ids == ("keyed",), "its key is held"
    assert rig.reroute(session, 2).assigned == {session: 2}
    for job in rig.take(session):
        rig.begin(session, job)
        rig.succeed(session, job)
    assert rig.counts().completed == 2


def test_rerouted_job_is_taken_by_its_own_node(rig: Rig):
    """Also of a leader that takes for its own node in the same call; what is ready comes with the same plan."""
    rig.push("a")
    session = rig.node()
    rig.mark_unroutable(session, rig.get_one(session))
    rig.push("b")
    notified = threading.Event()
    subscription = rig.store.listen(f"session-{session}", notified.set)
    plan = Plan(
        (Assignment(session, "q", "q", 1),), reroutes=(RerouteAssignment(session, "q", "q", UNROUTABLE_LIST, 1),)
    )
    receipt = rig.store.assign(rig.epoch, plan, session)
    assert (receipt.assigned, ids(receipt.taken)) == ({session: 2}, ["b"])
    assert notified.wait(WAIT_S), "the node hears of it"
    subscription.close()
    assert ids(rig.take(session)) == ["a"]


def test_session_can_update_its_known_jobs(rig: Rig):
    rig.push("a")
    session = rig.node(known=("x",))
    rig.mark_unroutable(session, rig.get_one(session))
    assert rig.node(known=("x", "y")) == session
    assert rig.store.unroutable_jobs().known == {session: frozenset({digest("x"), digest("y")})}
    rig.store.close_session(session)
    assert rig.store.unroutable_jobs().known == {}


def test_a_job_that_was_not_opened_waits_for_who_has_its_key(rig: Rig):
    """It has another unroutable list, and sessions register marks beside names: no store knows the difference."""
    rig.push("a")
    needs = mark(b"new!")
    old = rig.node("old", known=(NAME, UNSEALED))
    group = unroutable_list("q", NAME, needs)
    rig.store.finish(old, [Outcome(held(rig.get_one(old)), OutcomeKind.NOT_KNOWN, shelf=group)])
    new = rig.node("new", known=(NAME, needs))
    assert rig.store.unroutable_jobs() == UnroutableJobs(
        (UnroutableGroup("q", NAME, group, 1),),
        {old: frozenset({digest(NAME), UNSEALED}), new: frozenset({digest(NAME), needs})},
    )
    order = Plan(reroutes=(RerouteAssignment(new, "q", "q", group, 1),))
    assert rig.store.assign(rig.epoch, order).assigned == {new: 1}
    assert [job.attempt for job in rig.take(new)] == [1]


def test_sample_job_shows_what_the_arguments_need(rig: Rig):
    """The case in which no node's function accepts them; other unroutable lists are not sampled."""
    rig.store.push([NewJob(one, NAME, "q", b"\x81\xa1a\x81\xa8language\xa2en") for one in "abc"])
    old = rig.node("old", known=(NAME, mark_of(NAME, "order")))
    needs = {name: unroutable_list("q", NAME, mark_of(NAME, name)) for name in ("language", "other")}
    first, second, third = rig.get(old, 3)
    rig.mark_unroutable(old, third)
    rig.store.finish(
        old,
        [
            Outcome(held(first), OutcomeKind.NOT_KNOWN, shelf=needs["language"]),
            Outcome(held(second), OutcomeKind.NOT_KNOWN, shelf=needs["other"]),
        ],
    )
    found = with_needs(rig.store, rig.store.unroutable_jobs(), rig.store.sessions())
    assert {group.list_name: group.need for group in found.groups} == {
        UNROUTABLE_LIST: "",
        needs["language"]: "language",
        needs["other"]: "",
    }
    assert [group.list_name for group in unknown(found, rig.store.sessions())] == sorted(needs.values())
    new = rig.node("new", known=(NAME, mark_of(NAME, "language")))
    order = Plan(reroutes=(RerouteAssignment(new, "q", "q", needs["language"], 5),))
    assert takes(rig.store.unroutable_jobs(), new, UnroutableGroup("q", NAME, needs["language"], 1))
    assert rig.store.assign(rig.epoch, order).assigned == {new: 1}
    assert ids(rig.take(new)) == ["a"]


@pytest.mark.ci
def test_counts_are_bounded_and_names_too(rig: Rig):
    count = 1_200
    rig.push(*[f"j{number}" for number in range(count)])
    names = tuple(f"n{number}" for number in range(4_500))
    session = rig.node(capacity=count, known=names)
    rig.mark_unroutable(session, *rig.get(session, count))
    found = rig.store.unroutable_jobs()
    assert [group.jobs for group in found.groups] == [1_000]
    assert len(found.known[session]) == 4_000
    assert rig.reroute(session, count).assigned == {session: count}


def test_new_term_finds_unroutable_jobs(rig: Rig):
    rig.push("a")
    session = rig.node()
    rig.mark_unroutable(session, rig.get_one(session))
    rig.store.begin_term(claim(7, "boot-7"))
    assert [group.jobs for group in rig.store.unroutable_jobs().groups] == [1]
