"""core/leader/unroutable.py: who is given jobs that others do not know."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from callboard.core.leader.unroutable import (
    KNOWN_MAX,
    digest,
    is_unroutable,
    missing,
    pack_known,
    reroute,
    unknown,
    unpack_known,
    unroutable_list,
)
from callboard.core.records import (
    NodeInfo,
    PoolReport,
    PoolView,
    QueueShare,
    RerouteAssignment,
    SessionId,
    SessionView,
    UnroutableGroup,
    UnroutableJobs,
)
from callboard.core.storage.payload_keys import UNSEALED, is_mark, mark


def view(number, *, queue="q", slots=2, capacity=4, held=0, draining=False, isolating=False):
    pool = PoolView(PoolReport(queue, (QueueShare(queue),), slots, capacity), held)
    return SessionView(SessionId(number), NodeInfo(f"n{number}", f"b{number}"), 1, 5.0, (pool,), draining, isolating)


def unroutable_group(name="new", jobs=3, queue="q", *, paused=False):
    return UnroutableGroup(queue, name, unroutable_list(queue, name), jobs, paused)


def unroutable(*found, **known):
    return UnroutableJobs(
        found, {SessionId(int(name[1:])): frozenset(map(digest, names)) for name, names in known.items()}
    )


def give(found, *views, closed=frozenset(), max_batch=100):
    plan, more = reroute(found, views, closed, max_batch=max_batch)
    assert not plan.assignments
    assert not plan.isolated
    return {(one.session, one.queue): one.jobs for one in plan.reroutes}, more


def test_only_a_node_that_knows_the_name_gets_it():
    found = unroutable(unroutable_group(), s1=("old",), s2=("old", "new"))
    assert give(found, view(1), view(2)) == ({(2, "q"): 3}, False)
    assert give(found, view(1)) == ({}, False)
    assert give(found, view(3)) == ({}, False), "of a session that registered nothing, nothing is known"
    plan, _ = reroute(found, [view(2)], frozenset(), max_batch=100)
    assert plan.reroutes == (RerouteAssignment(SessionId(2), "q", "q", unroutable_list("q", "new"), 3),)


def test_only_an_open_node_that_serves_the_queue_gets_it():
    found = unroutable(unroutable_group(), s1=("new",))
    assert give(found, view(1, queue="r")) == ({}, False)
    assert give(found, view(1, draining=True)) == ({}, False)
    assert give(found, view(1, isolating=True)) == ({}, False)
    assert give(found, view(1), closed={SessionId(1)}) == ({}, False)
    assert give(unroutable(unroutable_group(paused=True), s1=("new",)), view(1)) == ({}, False)


def test_unroutable_jobs_without_room_wait_and_are_checked_again():
    found = unroutable(unroutable_group(jobs=9), s1=("new",), s2=("new",))
    assert give(found, view(1, held=3), view(2, held=4)) == ({(1, "q"): 1}, True)
    assert give(found, view(1), view(2), max_batch=5) == ({(1, "q"): 3, (2, "q"): 2}, True)
    assert give(found, view(1, capacity=0)) == ({}, True)


def test_two_unroutable_lists_share_free_capacity():
    found = unroutable(unroutable_group("a", 3), unroutable_group("b", 3), s1=("a", "b"))
    plan, more = reroute(found, [view(1)], frozenset(), max_batch=100)
    assert [(one.list_name, one.jobs) for one in plan.reroutes] == [
        (unroutable_list("q", "a"), 3),
        (unroutable_list("q", "b"), 1),
    ]
    assert more


@pytest.mark.ci
@given(
    st.lists(st.tuples(st.integers(0, 2), st.integers(0, 20)), max_size=6),
    st.lists(st.tuples(st.sets(st.integers(0, 2)), st.integers(0, 6), st.integers(0, 6)), max_size=4),
    st.integers(1, 12),
)
def test_never_more_than_there_is(waiting, nodes, max_batch):
    found = unroutable(
        *[unroutable_group(f"job{name}", jobs) for name, jobs in dict(waiting).items()],
        **{f"s{n}": [f"job{name}" for name in names] for n, (names, _, _) in enumerate(nodes)},
    )
    views = [view(n, capacity=capacity, held=held) for n, (_, capacity, held) in enumerate(nodes)]
    plan, _ = reroute(found, views, frozenset(), max_batch=max_batch)
    assert sum(one.jobs for one in plan.reroutes) <= max_batch
    for one in found.groups:
        reroutes = [order for order in plan.reroutes if order.list_name == one.list_name]
        assert sum(order.jobs for order in reroutes) <= one.jobs
        assert all(digest(one.name) in found.known[order.session] for order in reroutes)
    for each in views:
        got = sum(order.jobs for order in plan.reroutes if order.session == each.session)
        assert got <= max(0, each.pools[0].report.capacity - each.pools[0].held)


def test_unroutable_list_that_no_node_serves_is_named():
    found = unroutable(unroutable_group("a"), unroutable_group("b"), s1=("a",), s2=("b",))
    assert unknown(found, [view(1), view(2)]) == ()
    assert [one.name for one in unknown(found, [view(1), view(2, queue="r")])] == ["b"]


def test_encrypted_job_goes_to_a_node_with_its_name_and_key():
    """Unroutable jobs that only some nodes can decrypt; a session that knows the name alone gets none."""
    needs = mark(b"new!")
    found = UnroutableJobs(
        (UnroutableGroup("q", "new", unroutable_list("q", "new", needs), 3),),
        {
            SessionId(1): frozenset({digest("new"), UNSEALED, mark(b"old!")}),
            SessionId(2): frozenset({digest("new"), needs}),
            SessionId(3): frozenset({needs}),
        },
    )
    assert give(found, view(1), view(3)) == ({}, False)
    assert [missing(found, views, found.groups[0]) for views in ([view(1)], [view(3)])] == ["no_key", "unknown_job"]
    assert len(unknown(found, [view(1), view(3)])) == 1
    assert give(found, view(1), view(2), view(3)) == ({(2, "q"): 3}, False)
    assert unknown(found, [view(1), view(2)]) == ()


def test_a_session_registers_its_keys_however_many_names_it_knows():
    known = unpack_known(pack_known([*map(str, range(KNOWN_MAX)), UNSEALED, mark(b"key!")]))
    assert {UNSEALED, mark(b"key!")} < known
    assert len(known) == KNOWN_MAX


def test_each_queue_and_name_has_an_unroutable_list():
    assert not any(map(is_unroutable, ["shelf", "/later", ""]))
    assert is_unroutable(unroutable_list("q", "name"))
    assert len({unroutable_list("a", "b"), unroutable_list("ab", ""), unroutable_list("b", "a")}) == 3


@pytest.mark.ci
@given(st.sets(st.text(max_size=20).filter(lambda name: not is_mark(name)), max_size=20))
def test_session_registration_round_trips(names):
    assert unpack_known(pack_known(names)) == {digest(name) for name in names}


def test_foreign_registration_is_ignored():
    for text in (None, "", "0123", "0" * (10 * KNOWN_MAX + 10)):
        assert unpack_known(text) == frozenset()
    assert len(unpack_known(pack_known(map(str, range(KNOWN_MAX + 10))))) == KNOWN_MAX
