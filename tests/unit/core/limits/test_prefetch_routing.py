"""Prefetched jobs are sent to the pools whose jobs hold their key."""

from __future__ import annotations

from callboard.core.leader import assignment
from callboard.core.leader.placement import Admitted, Constraints, KeyAffinity, place
from callboard.core.limits.key_capacity import KeyCapacity, Reservations
from callboard.core.limits.prefetch import KeyPrefetch
from callboard.core.limits.prefetch_routing import PrefetchRouting
from callboard.core.records import (
    AdmissionView,
    KeyLimit,
    KeyRow,
    NamedAssignment,
    NodeInfo,
    PoolReport,
    PoolView,
    QueueShare,
    SessionId,
    SessionView,
    Survey,
)
from callboard.core.storage.permits import FREE


def node(number, held=0, slots=10, queue="q", **more):
    pool = PoolView(PoolReport("p", (QueueShare(queue),), slots, 10 * slots), held)
    return SessionView(SessionId(number), NodeInfo(f"n{number}", f"boot{number}"), 0, 5.0, (pool,), **more)


def planned(where, nodes, jobs, holders=(), prefetched=(), older=0, per_holder=1):
    """The session of each assigned job, with the older ones first. Of `jobs`, capitals are prefetched."""
    admitted = [Admitted(name, "q", rank, "k" if name.isupper() else None) for rank, name in enumerate(jobs)]
    survey = Survey(tuple(nodes), {"q": older + len(jobs)})
    where.surveyed(survey)
    lacking = {"k": where.lacking(holders, prefetched, per_holder)}
    keys = KeyAffinity({}, {"k": where.by_pool(holders)}, lacking, where.limits(survey, holders, prefetched))
    plan, _ = place(survey, Constraints(admitted, keys), assignment.Credits(), max_batch=100)
    by_name = {one.job_id: one.session for one in plan.named}
    by_rank = iter([one.session for one in plan.assignments for _ in range(one.jobs)])
    sessions = []
    for name in [*range(older), *jobs]:
        if session := by_name.get(name) or next(by_rank, None):
            where.placed(NamedAssignment(session, "p", "q", name))
            sessions.append(session)
    return sessions


def held_on_the_first():
    where = PrefetchRouting()
    assert planned(where, [node(1), node(2, held=5)], "abc") == [1, 1, 1]
    return where


def test_prefetched_jobs_go_to_key_holders_and_others_to_the_emptiest_pool():
    assert planned(held_on_the_first(), [node(1, held=3), node(2)], "AxB", "abc", older=1) == [2, 1, 2, 1]


def test_a_backlog_gets_none_of_the_room_for_prefetched_jobs():
    nodes = [node(1, held=100), node(2, held=97)]
    assert planned(held_on_the_first(), nodes, "AB", "abc", older=30) == [2, 2, 2, 1, 1]


def test_each_serial_keys_batch_goes_to_one_pool_as_far_as_it_fits():
    admitted = [Admitted(key + n, "q", 0, batch_key=key) for key in "ab" for n in "123"]
    survey = Survey((node(1, held=98), node(2, held=96)), {"q": 6})
    plan, _ = place(survey, Constraints(admitted), assignment.Credits(), max_batch=100)
    assert [f"{one.job_id}:{one.session}" for one in plan.named] == ["a1:2", "a2:2", "a3:2", "b1:1", "b2:1"]
    assert plan.assignments == ((2, "p", "q", 1),)


def test_key_holder_gets_one_prefetched_job():
    where = held_on_the_first()
    assert planned(where, [node(1, held=3), node(2)], "AB", "abc") == [1, 1]
    assert planned(where, [node(1, held=5), node(2)], "CD", "abc", "AB") == [1, 2]


def test_a_key_is_not_kept_on_a_node_that_has_no_slots_for_it():
    assert planned(held_on_the_first(), [node(1, held=9, slots=2), node(2)], "ABC", "abc") == [2, 2, 2]


def test_a_pool_with_more_holders_than_slots_gets_no_prefetched_jobs():
    where = PrefetchRouting()
    assert planned(where, [node(1, slots=2)], "abc") == [1, 1, 1]
    assert where.lacking("ab", (), per_holder=2) == {(1, "p"): 4}
    assert not where.lacking("abc", ())


def with_holders(holders, limit):
    """Return a leader's state in which these jobs hold a key on one pool of three slots."""
    capacity = KeyCapacity(AdmissionView((), {}, (KeyRow("k", KeyLimit(running=limit)),), 1))
    prefetch = KeyPrefetch(capacity, Reservations(), enabled=True)
    prefetch.want("k", limit)
    for name in holders:
        capacity.hold("k", name, FREE)
        prefetch.placed([NamedAssignment(1, "p", "q", name)])
    return prefetch


def test_holders_that_have_handed_their_keys_over_do_not_stop_the_prefetching():
    prefetch = with_holders("abcde", limit=3)
    prefetch.surveyed(Survey((node(1, held=5, slots=3),), {"q": 99}))
    assert prefetch.room("k", 0) == 3


def test_a_job_is_not_promoted_where_holders_have_all_slots():
    where = PrefetchRouting()
    assert planned(where, [node(1, slots=3)], "abCD") == [1] * 4
    assert where.with_slots("ab", "CDE") == ["C", "E"], "nothing is known of E's pool"


def test_the_jobs_that_are_next_for_a_handover_are_promoted_last():
    where = PrefetchRouting()
    assert planned(where, [node(1)], "abcdEFGH") == [1] * 8
    assert where.promotion_order("abcd", "EFGH") == list("GHFE")
    assert where.promotion_order("ab", "dEFGH") == list("GHFEd"), "with several in line, handovers are reported late"
    assert where.promotion_order("a", "EFGH") == list("EFGH")


def test_none_goes_to_a_node_that_is_to_get_nothing():
    for first in ([], [node(1, 3, draining=True)], [node(1, 3, isolating=True)], [node(1, 3, queue="other")]):
        assert planned(held_on_the_first(), (*first, node(2)), "AB", "abc") == [2, 2]


def test_every_holder_gets_one_prefetched_job_before_any_gets_two():
    where, nodes = PrefetchRouting(), (node(1), node(2, held=1))
    assert sorted(planned(where, nodes, "abc")) == [1, 1, 2]
    planned(where, (node(1, held=50), node(2)), "ABC", "abc", per_holder=4)
    assert where.by_pool("ABC") == where.by_pool("abc")
