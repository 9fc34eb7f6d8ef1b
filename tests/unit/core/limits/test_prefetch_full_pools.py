"""Prefetching under a key while a backlog of long jobs fills every pool."""

import pytest

from callboard.core.leader import assignment
from callboard.core.leader.placement import Admitted, Constraints, place
from callboard.core.limits.free_slots import FreeSlots
from callboard.core.limits.key_capacity import KeyCapacity, Reservations
from callboard.core.limits.prefetch import KeyPrefetch
from callboard.core.records import (
    ADMITTED,
    AdmissionView,
    IsolatedJob,
    KeyLimit,
    KeyRow,
    LimitedRow,
    NamedAssignment,
    NodeInfo,
    PoolReport,
    PoolView,
    QueueShare,
    SessionView,
    Survey,
    Waiter,
)
from callboard.core.storage.key_lists import position_of
from callboard.core.storage.key_spec import KeySpec, pack_key_spec
from callboard.core.storage.permits import FREE, PREFETCHED

SPEC = KeySpec("q", ("k",), may_wait=True)


def survey(*held, other_ready=0, other_held=0):
    """Return a backlog, and nodes of four slots that prefetch nothing. They also serve the queue `other`."""
    report = PoolReport("p", (QueueShare("q"), QueueShare("other")), 4, 4)
    nodes = (
        SessionView(number, NodeInfo(f"n{number}", "boot"), 0, 5.0, (PoolView(report, jobs, {"other": other_held}),))
        for number, jobs in enumerate(held, 1)
    )
    return Survey(tuple(nodes), {"q": 99, "other": other_ready})


def row(job_id, flags=FREE):
    return LimitedRow(job_id, ADMITTED, flags, pack_key_spec(SPEC))


class Leader:
    def __init__(self, **limits):
        self.capacity = KeyCapacity(AdmissionView((), {}, (KeyRow("k", KeyLimit(**limits)),), 1))
        self.capacity.looks_ahead = True
        self.prefetch = KeyPrefetch(self.capacity, Reservations(), enabled=True)
        self.prefetch.want("k", limits.get("running", 0))

    def assign(self, seen, jobs=""):
        """Admit these jobs before the backlog, and return the node of each assigned job. Capitals are prefetched."""
        self.prefetch.surveyed(seen)
        admitted = []
        for job_id in jobs:
            key = self.prefetch.admitted(job_id, SPEC, PREFETCHED if job_id.isupper() else FREE, 0)
            admitted.append(Admitted(job_id, "q", 0, key))
            if key:
                self.prefetch.add(job_id, SPEC, PREFETCHED)
            else:
                self.capacity.hold("k", job_id, FREE)
        constraints = Constraints(admitted, self.prefetch.affinity(seen, ["k"]))
        self.plan, _ = place(seen, constraints, assignment.Credits(), max_batch=99)
        by_rank = [one.session for one in self.plan.assignments for _ in range(one.jobs)]
        holders = zip(by_rank, filter(str.islower, jobs), strict=False)
        self.prefetch.placed([*self.plan.named, *(NamedAssignment(node, "p", "q", name) for node, name in holders)])
        return [*(one.session for one in self.plan.named), *by_rank]

    def room(self, seen):
        self.prefetch.surveyed(seen)
        return self.prefetch.room("k", 0)


def test_a_full_pool_gets_a_prefetched_job_for_its_holder():
    leader = Leader(running=1)
    assert leader.assign(survey(4, 3), "a") == [2]
    assert leader.room(survey(4, 4)) == 1
    assert leader.assign(survey(4, 4), "B") == [2]
    assert leader.plan.extra_capacity == ((2, "p", 1),)


def test_a_prefetched_job_keeps_no_slot_from_the_backlog():
    leader = Leader(running=1)
    leader.assign(survey(3), "a")
    leader.assign(survey(4), "B")
    assert leader.assign(survey(5)) == []
    assert leader.assign(survey(4)) == [1]
    assert leader.plan.extra_capacity == ((1, "p", 1),)


def test_a_node_with_a_prefetched_job_is_not_empty_for_a_job_that_must_run_alone():
    leader = Leader(running=1)
    leader.assign(survey(3), "a")
    leader.assign(survey(4), "B")
    leader.assign(survey(1)._replace(isolated=(IsolatedJob(1, "lost", "q"),)))
    assert not leader.plan.isolated


def test_a_holder_that_waits_for_a_slot_gets_no_prefetched_job():
    leader = Leader(running=2)
    assert leader.assign(survey(3, 4), "ab") == [1]
    assert leader.room(survey(4, 4)) == 1


def test_a_holder_that_its_pool_has_released_is_followed_to_its_next_pool():
    leader = Leader(running=1)
    leader.assign(survey(3, 4), "a")
    leader.prefetch.placed([NamedAssignment(2, "p", "q", "a")])
    assert leader.assign(survey(4, 4), "B") == [2]


@pytest.mark.parametrize(("other_ready", "other_held", "room"), [(0, 0, 2), (1, 0, 0), (9, 1, 0), (9, 2, 2)])
def test_handovers_keep_no_slot_that_is_due_to_another_queue(other_ready, other_held, room):
    leader = Leader(running=2)
    leader.assign(survey(2), "ab")
    assert leader.room(survey(4, other_ready=other_ready, other_held=other_held)) == room


def test_a_pool_in_which_more_jobs_wait_for_slots_than_it_has_holders_gets_none():
    leader = Leader(running=1)
    leader.assign(survey(3), "a")
    assert [leader.room(survey(held)) for held in (5, 6)] == [1, 0]


def test_a_free_key_goes_to_a_job_whose_pool_has_a_free_slot():
    leader = Leader(running=2)
    assert leader.assign(survey(3, 3), "ab") == leader.assign(survey(4, 4), "CD") == [1, 2]
    leader.capacity.release("k", "b")
    leader.prefetch.surveyed(survey(5, 4))
    steps = leader.prefetch.promote({job_id: row(job_id, PREFETCHED) for job_id in "CD"}, ["k"], 0)
    assert [step.row.id for step in steps] == ["D"]


@pytest.mark.parametrize(("free", "due_ms", "may_be_named"), [(0, 10, True), (0, 90, False), (1, 90, True)])
def test_a_prefetched_job_passes_no_ready_one_that_ranks_before_it(free, due_ms, may_be_named):
    slots = FreeSlots()
    slots.begin_round({"q": free}, {"q": [Waiter("plain", "q", slots.rank_of(SPEC, position_of(SPEC, 50)), 50, None)]})
    assert slots.outranks_backlog(SPEC, position_of(SPEC, due_ms)) == may_be_named


@pytest.mark.parametrize(("holders", "room"), [(12, 12), (13, 0)])
def test_keys_with_far_more_holders_than_slots_prefetch_nothing(holders, room):
    leader = Leader(running=holders)
    leader.assign(survey(0), "abcdefghijklm"[:holders])
    assert leader.room(None) == room
