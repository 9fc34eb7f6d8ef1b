"""Large arguments: one operation returns at most a byte budget, and the next one the rest."""

from __future__ import annotations

from dataclasses import replace

import pytest
from storekit import Rig, ids, job

from callboard.core.execution.prefetch import TAKE_MAX_BYTES
from callboard.core.records import Assignment, AssignReceipt, JobState, Plan, SessionId

MIB = 1 << 20
FIT = TAKE_MAX_BYTES // MIB
"""Jobs of a MiB that one operation returns."""


def push_large(rig: Rig, count: int) -> list[str]:
    names = [f"job-{number:02d}" for number in range(count)]
    for name in names:  # one by one: a push has a limit of its own
        rig.store.push([replace(job(name), body=bytes(MIB))])
    return names


def give(rig: Rig, session: SessionId) -> AssignReceipt:
    """As the leader gives jobs to its own node."""
    return rig.store.assign(rig.epoch, Plan((Assignment(session, "q", "q", 1000),)), session)


@pytest.mark.ci
def test_leaders_node_gets_large_jobs_within_the_byte_budget(rig: Rig):
    names = push_large(rig, FIT + 2)
    session = rig.node(capacity=100)
    first = give(rig, session)
    assert (ids(first.taken), first.assigned) == (names[:FIT], {session: FIT})
    assert rig.state(names[-1]) is JobState.READY
    assert rig.counts().running == FIT
    rest = give(rig, session)
    assert ids(rest.taken) == names[FIT:]
    assert give(rig, session).idle


@pytest.mark.ci
def test_node_takes_large_jobs_within_the_byte_budget(rig: Rig):
    names = push_large(rig, FIT + 2)
    session = rig.node(capacity=100)
    while rig.counts().ready:
        assert rig.assign(session, 100).assigned
    assert ids(rig.take(session)) == names[:FIT]
    assert (rig.counts().running, rig.counts().assigned) == (FIT, 2)
    assert ids(rig.take(session, holding=())) == names, "healing gives what runs, and the next handful"
    assert rig.take(session) == ()


@pytest.mark.ci
def test_many_small_jobs_and_large_ones_among_them(rig: Rig):
    small = [f"small-{number:03d}" for number in range(300)]
    rig.push(*small)
    names = push_large(rig, FIT + 1)
    session = rig.node(capacity=1000)
    taken = ids(give(rig, session).taken)
    assert taken[:300] == small
    assert FIT - 1 <= len(taken) - 300 <= FIT
    assert taken[300:] + ids(give(rig, session).taken) == names


@pytest.mark.parametrize("by_the_leader", [True, False])
def test_bodies_of_each_size_reach_their_own_jobs(rig: Rig, *, by_the_leader: bool):
    sizes = (10_000, 3, 4_096, 513, 4_095, 70_000, 512, 4_096)
    bodies = {f"job-{at}": bytes([at + 1]) * size for at, size in enumerate(sizes)}
    rig.store.push([replace(job(name), body=body, priority=at // 5) for at, (name, body) in enumerate(bodies.items())])
    session = rig.node(capacity=100)
    if not by_the_leader:
        rig.assign(session, 100)
    taken = give(rig, session).taken if by_the_leader else rig.take(session)
    assert {one.id: one.body for one in taken} == bodies
