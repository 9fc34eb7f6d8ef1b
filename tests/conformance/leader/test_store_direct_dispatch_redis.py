"""Direct dispatch on Redis: in a new epoch, and with each rule left out of the scripts, which fails its test."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING

import dispatchkit
import pytest
from luamutants import fresh_scripts, in_lua  # noqa: F401 - the former is a fixture
from planting import CheckedPatch
from storekit import job
from storeplaces import redis_place, rigs
from suites import suite

from callboard.backends.store.redis.client import pack
from callboard.core.errors import QueueError

if TYPE_CHECKING:
    from pathlib import Path

    from storekit import Rig

direct = suite("test_store_direct_dispatch")


def check_a_new_leaders_wait_revives_no_order(rig: Rig) -> None:
    """The epoch alone ends a rule: here the next leader waits, and leaves those of the epoch before as they are."""
    session = rig.node()
    with dispatchkit.dispatches(rig, session):
        dispatchkit.leave(rig, session)
        rig.depose()
        rig.store._client.call(pack(b"HSET", rig.store._key, b"waiting", b"1"))
        dispatchkit.waits(rig)


def check_a_push_into_a_list_of_another_type_writes_nothing(rig: Rig) -> None:
    """With a rule, the push does not read the list to learn that the queue is registered."""
    rig.store.push([job("first")])
    session = rig.node()
    rig.finish(session, rig.run_one(session))
    dispatchkit.leave(rig, session)
    rig.store._client.call(pack(b"SET", rig.store._key.removesuffix(b"store") + b"waits:q", b"not a list"))
    with pytest.raises(QueueError):
        rig.store.push([job("a")])
    assert not rig.store._client.call(pack(b"HEXISTS", rig.store._key.removesuffix(b"store") + b"packs", b"a"))


def ends(how: str):
    """The dispatch rule must end in this way."""
    return partial(direct.check_it_ends, how=how)


def asks_no_leader(patch: pytest.MonkeyPatch) -> None:
    """A dispatch rule holds even after its leader was notified."""
    in_lua("direct_dispatch", "if STORE[Store.leader_waiting] == '1' then", "if true then")(patch)
    in_lua("push_single", "STORE[Store.leader_waiting] == '1' and ", "")(patch)


MUTANTS = {
    "an epoch that is over": (
        in_lua("direct_dispatch", "if epoch ~= tonumber(STORE[Store.epoch]) then return nil end", ""),
        check_a_new_leaders_wait_revives_no_order,
    ),
    "a leader that was rung": (asks_no_leader, ends("ring")),
    "orders stay behind": (in_lua("assign", "if q.rule and not rule then", "if false then"), ends("wait_without")),
    "a paused queue": (in_lua("push_single", " and q[Queue.paused] ~= '1'", ""), ends("pause")),
    "a node that drains": (
        in_lua("direct_dispatch", "draining', s[Session.node]) == 1", "draining', s[Session.node]) == 2"),
        ends("drain"),
    ),
    "other pools": (in_lua("direct_dispatch", "    return false\n", "    return 0\n"), ends("other_pools")),
    "no room": (in_lua("direct_dispatch", "held < found[Pool.capacity]", "true"), ends("no_room")),
    "a silent node": (in_lua("direct_dispatch", "silent >= SUSPECT *", "silent >= 100 *"), ends("silence")),
    "one that is ready is overtaken": (
        in_lua("direct_dispatch", ".. name) > 0 then", ".. name) > 2 then"),
        direct.check_no_job_overtakes_one_that_is_ready,
    ),
    "nobody hears it": (
        in_lua("direct_dispatch", "(tonumber(subscribers[NumSub.count]) or 0) < 1", "false"),
        direct.check_non_subscriber_gets_nothing,
    ),
    "the token is not kept": (
        in_lua("push_single", ", 'hand', to.field", ""),
        direct.test_tokens_continue_after_direct_dispatch,
    ),
    "the list's type is not checked": (
        in_lua("push_single", "if q[Queue.rule] and not to then", "if false then"),
        check_a_push_into_a_list_of_another_type_writes_nothing,
    ),
    "it stays in its queue": (
        in_lua("insert", "dispatch(ranges[1], data) else", "dispatch(ranges[1], data) end do"),
        direct.check_single_job_runs_at_once,
    ),
}


def test_a_new_leaders_wait_revives_no_order(tmp_path: Path):
    with ExitStack() as cleanup:
        check_a_new_leaders_wait_revives_no_order(rigs(redis_place, tmp_path, cleanup))


def test_a_push_into_a_list_of_another_type_writes_nothing(tmp_path: Path):
    with ExitStack() as cleanup:
        check_a_push_into_a_list_of_another_type_writes_nothing(rigs(redis_place, tmp_path, cleanup))


@pytest.mark.ci
@pytest.mark.parametrize("name", MUTANTS)
def test_a_planted_bug_fails_its_test(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    plant, check = MUTANTS[name]
    plant(monkeypatch)
    with ExitStack() as cleanup, pytest.raises((AssertionError, pytest.fail.Exception)):
        check(rigs(redis_place, tmp_path, cleanup))


def test_every_mutant_applies():
    for plant, _ in MUTANTS.values():
        with CheckedPatch.context() as patch:
            plant(patch)
