"""On Redis, the fast path for a single push writes and returns the same bytes as the general path."""

from __future__ import annotations

from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import dispatchkit
import msgpack
import pytest
import redis
from servers import shared
from storecontents import everything
from storekit import WAIT_S, job
from storeplaces import redis_place, rigs

from callboard.backends.store.redis import producer
from callboard.core.errors import QueueFull
from callboard.core.records import Backoff, QueueLimits
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from storekit import Rig

    from callboard.core.records import NewJob

JOBS = {
    "plain": {},
    "with all its options": {
        "priority": -7,
        "has_failed_hook": True,
        "max_attempts": 3,
        "timeout_s": 1.5,
        "backoff": Backoff(1.0, 2.0, 60.0, 0.5),
        "result_ttl_s": 0.0,
    },
    "with a body apart": {"body": bytes(2_000)},
    "at most once": {"priority": 100, "at_most_once": True},
}
LIMITED = {
    "a key": KeySpec("q", ("k",)),
    "a tenant and two keys": KeySpec("q", ("k", "l"), tenant=Tenant("t")),
    "a serial key": KeySpec("q", ("s",), serial="s"),
    "nothing to wait for": KeySpec("q"),
}


def emptied(rig: Rig) -> None:
    """A queue that had a job."""
    rig.push("before")
    rig.store.cancel("before")


def waits(rig: Rig) -> None:
    """A leader that saw the queue empty."""
    emptied(rig)
    rig.poll()


def known(rig: Rig) -> None:
    rig.push("a")


def purged(rig: Rig) -> None:
    rig.push("a")
    assert rig.store.purge("q") == 1


def deep(most: int) -> Callable[[Rig], None]:
    """A queue that holds two jobs, of so many."""

    def prepare(rig: Rig) -> None:
        rig.push("b", delay_s=5.0)
        rig.push("c")
        rig.store.set_limits("q", QueueLimits(most, 30.0))

    return prepare


def paused(rig: Rig) -> None:
    waits(rig)
    rig.store.set_paused("q", paused=True)


def seen_full(rig: Rig) -> None:
    """The leader waits, though the queue has a job: its nodes have no room."""
    rig.push("b")
    rig.poll()


PLACES = {
    "a new queue": (lambda _: None, False),
    "others wait": (lambda rig: rig.push("b"), True),
    "the queue is empty": (emptied, True),
    "a leader waits": (waits, True),
    "a leader waits that saw a job": (seen_full, True),
    "paused": (paused, True),
    "its id is known": (known, False),
    "its id is free again": (purged, False),
    "bounds of its own": (deep(3), True),
    "full": (deep(2), False),
}
"""By case: the prior state, and whether the fast path applies."""


@pytest.fixture
def admin() -> Iterator[redis.Redis]:
    """A client that may read all keys."""
    with redis.Redis.from_url(shared.url("redis"), protocol=2) as client:
        yield client


def pushed(rig: Rig, new: NewJob) -> object:
    """Return the push's reply."""
    try:
        return rig.store.push([new])
    except QueueFull as error:
        return error.message.partition(": ")[2]


@pytest.fixture(params=JOBS.values(), ids=JOBS)
def new(request: pytest.FixtureRequest) -> NewJob:
    """A job that can go the quick way."""
    return replace(job("a"), **request.param)


@contextmanager
def both_ways(folder: Path, monkeypatch: pytest.MonkeyPatch, *, quick: bool) -> Iterator[tuple[Rig, Rig]]:
    """Two stores: pushes to the first one try the quick way, which must do if `quick`, and to the other one do not."""
    tried: list[bool] = []
    push = producer.ProducerPart._push_single

    def tries(self: Any, new: NewJob) -> Any:
        if self is not ways[0].store:
            return None
        receipt = push(self, new)
        tried.append(receipt is not None)
        return receipt

    with ExitStack() as cleanup:
        ways = rigs(redis_place, folder, cleanup), rigs(redis_place, folder, cleanup)
        monkeypatch.setattr(producer.ProducerPart, "_push_single", tries)
        assert ways[0].epoch == ways[1].epoch
        yield ways
        assert tried[-1] is quick


@pytest.mark.ci
@pytest.mark.parametrize("place", PLACES)
def test_both_ways_write_the_same(
    place: str, new: NewJob, tmp_path: Path, admin: redis.Redis, monkeypatch: pytest.MonkeyPatch
):
    prepare, quick = PLACES[place]
    with both_ways(tmp_path, monkeypatch, quick=quick) as ways:
        seen = []
        for rig in ways:
            prepare(rig)
            rig.clock.advance(0.25)
            seen.append((pushed(rig, new), everything(rig, admin)))
        assert seen[0] == seen[1]


@pytest.mark.ci
@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("spec", LIMITED.values(), ids=LIMITED)
def test_both_ways_write_the_same_for_a_job_with_keys(place, spec, tmp_path, admin, monkeypatch):
    new = replace(job("a"), gate=pack_key_spec(spec), priority=3)
    test_both_ways_write_the_same(place, new, tmp_path, admin, monkeypatch)


def test_a_job_with_a_key_notifies_the_leader_and_is_not_given_away(tmp_path, admin, monkeypatch):
    with both_ways(tmp_path, monkeypatch, quick=True) as ways:
        seen = []
        for rig in ways:
            emptied(rig)
            session = rig.node()
            with dispatchkit.dispatches(rig, session), admin.pubsub(ignore_subscribe_messages=True) as topics:
                dispatchkit.leave(rig, session)
                topics.subscribe(rig.store._key.removesuffix(b"store") + b"bell:flows")
                topics.get_message(timeout=WAIT_S)
                receipts = [pushed(rig, job(name, gate=pack_key_spec(LIMITED["a key"]))) for name in "ab"]
                assert topics.get_message(timeout=WAIT_S) is not None
                seen.append((receipts, everything(rig, admin)))
        assert seen[0] == seen[1]


def test_without_a_clock_of_ours_the_servers_counts_in_whole_ms(tmp_path: Path, admin: redis.Redis):
    with ExitStack() as cleanup:
        rig = rigs(redis_place, tmp_path, cleanup)
        emptied(rig)
        rig.store._options = replace(rig.store._options, clock_ms=None)
        before = admin.time()
        assert rig.store._push_single(job("a")) is not None
        before_ms, after_ms = (s * 1_000 + us // 1_000 for s, us in (before, admin.time()))
        pushed_ms = msgpack.unpackb(everything(rig, admin)[b"packs"][b"a"], raw=True)[7]
        assert type(pushed_ms) is int
        assert before_ms <= pushed_ms == rig.store.job("a").position <= after_ms


@pytest.mark.ci
def test_both_ways_give_the_same_away(new: NewJob, tmp_path: Path, admin: redis.Redis, monkeypatch: pytest.MonkeyPatch):
    with both_ways(tmp_path, monkeypatch, quick=True) as ways:
        seen = []
        for rig in ways:
            emptied(rig)
            session = rig.node()
            with dispatchkit.dispatches(rig, session) as dispatched:
                dispatchkit.leave(rig, session)
                rig.clock.advance(0.25)
                seen.append((pushed(rig, new), dispatched.get(timeout=WAIT_S), everything(rig, admin)))
        assert seen[0] == seen[1]
