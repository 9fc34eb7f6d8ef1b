"""Prefetched jobs are sent to the pools whose jobs hold their key."""

from __future__ import annotations

from collections import Counter

from callboard.core.leader import assignment
from callboard.core.limits.key_capacity import KeyCapacity, Reservations
from callboard.core.limits.permits import FREE
from callboard.core.limits.prefetch import KeyPrefetch
from callboard.core.limits.prefetch_routing import Admitted, Needs, PrefetchRouting
from callboard.core.records import (
    AdmissionView,
    KeyLimit,
    KeyRow,
    NodeInfo,
    PoolReport,
    PoolView,
    QueueShare,
    SessionId,
    SessionView,
    Survey,
    Waiter,
)


def node(number, held=0, slots=10, queue="q", **more):
    pool = PoolView(PoolReport("p", (QueueShare(queue),), slots, 10 * slots), held)
    return SessionView(SessionId(number), NodeInfo(f"n{number}", f"boot{number}"), 0, 5.0, (pool,), **more)


def usual_plan(survey):
    return assignment.plan(survey, assignment.Credits(), max_batch=100)[0]


def planned(where, nodes, jobs, holders=(), prefetched=(), older=0, ready=None, room=99):
    """The session of each ready job, in their order. Of `jobs`, capitals are prefetched."""
    admitted = [Admitted(name, "q", place, "k" if name.isupper() else None) for place, name in enumerate(jobs)]
    plan = where.plan(
        Survey(tuple(nodes), {"q": older + len(jobs)}),
        admitted,
        Needs(
            {"k": where.lacking(holders, prefetched)},
            Counter({(1, "p"): room}),
            offered={(1, "p"): room if ready else 0},
        ),
        usual_plan,
        ready or {},
    )
    return [one.session for one in plan.assignments for _ in range(one.jobs)]


def held_on_the_first():
    where = PrefetchRouting()
    assert planned(where, [node(1), node(2, held=5)], "abc") == [1, 1, 1]
    return where


def test_prefetched_jobs_go_to_key_holders_and_others_to_the_emptiest_pool():
    assert planned(held_on_the_first(), [node(1, held=3), node(2)], "AxB", "abc", older=1) == [2, 1, 2, 1]


def test_prefetched_jobs_that_rank_before_a_backlog_go_to_key_holders():
    later = {"q": [Waiter("plain", "q", 50, 50, None)]}
    nodes = [node(1, held=100), node(2, held=97)]
    assert planned(held_on_the_first(), nodes, "AB", "abc", older=30, ready=later) == [1, 1, 2, 2, 2]


def test_a_backlog_gets_none_of_the_room_for_prefetched_jobs():
    later = {"q": [Waiter("plain", "q", 50, 50, None)]}
    assert planned(held_on_the_first(), [node(1, held=98)], "A", "abc", older=30, ready=later, room=3) == [1] * 3


def test_jobs_that_rank_before_prefetched_ones_take_their_room_if_there_is_no_other():
    heads = {"q": [Waiter("older", "q", -1, -1, None), Waiter("plain", "q", 50, 50, None)]}
    where = held_on_the_first()
    assert planned(where, [node(1, held=100)], "xABC", "abc", older=30, ready=heads, room=4) == [1] * 4
    assert [one.id for one in where.take_left_ready()] == ["C"]


def test_a_ready_job_that_ranks_between_prefetched_ones_does_not_displace_them():
    heads = {"q": [Waiter("between", "q", 1, 1, None), Waiter("plain", "q", 50, 50, None)]}
    nodes = [node(1, held=100), node(2, held=99)]
    assert planned(held_on_the_first(), nodes, "AB", "abc", older=30, ready=heads) == [1, 2, 1]


def test_a_job_that_ranks_behind_the_backlog_gets_that_no_room():
    heads = {"q": [Waiter("plain", "q", 1, 1, None)]}
    assert planned(held_on_the_first(), [node(1, held=100)], "Axy", "abc", older=30, ready=heads) == [1]


def test_key_holder_gets_one_prefetched_job():
    where = held_on_the_first()
    assert planned(where, [node(1, held=3), node(2)], "AB", "abc") == [1, 1]
    assert planned(where, [node(1, held=5), node(2)], "CD", "abc", "AB") == [1, 2]


def test_a_key_is_not_kept_on_a_node_that_has_no_slots_for_it():
    assert planned(held_on_the_first(), [node(1, held=9, slots=2), node(2)], "ABC", "abc", room=1) == [1, 2, 2]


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
        prefetch.unplanned.append(Admitted(name, "q", 0, None))
    prefetch.plan(Survey((node(1, slots=3),), {"q": len(holders)}), usual_plan, {})
    return prefetch


def test_holders_that_have_handed_their_keys_over_do_not_stop_the_prefetching():
    prefetch = with_holders("abcde", limit=3)
    prefetch.begin_round(Survey((node(1, held=5, slots=3),), {"q": 99}))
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


def test_a_prefetched_job_that_found_no_room_is_routed_by_the_next_plan():
    where = held_on_the_first()
    assert planned(where, [node(1, held=100)], "AB", "abc", room=1) == [1]
    assert where.unrouted("AB") == 1
    left = where.take_left_ready()
    assert [one.id for one in left] == ["B"]
    heads = {"q": [Waiter("B", "q", 1, 1, None), Waiter("plain", "q", 50, 50, None)]}
    plan = where.plan(
        Survey((node(1, held=101), node(2, held=99)), {"q": 30}),
        left,
        Needs({"k": where.lacking("abc", "AB")}, Counter({(1, "p"): 1})),
        usual_plan,
        heads,
    )
    assert [one.session for one in plan.assignments] == [1, 2]
    assert where.unrouted("AB") == 0


def test_none_goes_to_a_node_that_is_to_get_nothing():
    for first in ([], [node(1, 3, draining=True)], [node(1, 3, isolating=True)], [node(1, 3, queue="other")]):
        where, nodes = held_on_the_first(), (*first, node(2))
        room = where.room(Survey(nodes, {}), "abc", ()).total()
        assert planned(where, nodes, "AB", "abc", room=room) == [2, 2]


def test_every_holder_gets_one_prefetched_job_before_any_gets_two():
    where, nodes = PrefetchRouting(), (node(1), node(2, held=1))
    assert sorted(planned(where, nodes, "abc")) == [1, 1, 2]
    room = where.room(Survey(nodes, {}), "abc", ())
    needs = Needs({"k": where.lacking("abc", (), per_holder=4)}, room, {"k": where.by_pool("abc")})
    where.plan(Survey(nodes, {"q": 3}), [Admitted(name, "q", 0, "k") for name in "ABC"], needs, usual_plan, {})
    assert where.by_pool("ABC") == where.by_pool("abc")
