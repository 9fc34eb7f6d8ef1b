"""Batches of many on Redis: what they cost in keys, bytes and commands, and what others may have written into them."""

from __future__ import annotations

import random
from contextlib import closing
from dataclasses import replace
from itertools import takewhile
from typing import TYPE_CHECKING

import msgpack
import pytest
import redis
from rediskit import job
from redisscenes import GARBAGE, Scene
from servers import shared

from callboard.core.error_record import decode_error
from callboard.core.errors import StoreError
from callboard.core.records import (
    Assignment,
    Completed,
    Held,
    JobState,
    NewBatch,
    NewJobs,
    Outcome,
    OutcomeKind,
    Plan,
    PoolReport,
    QueueShare,
)
from callboard.core.storage.key_spec import KeySpec, pack_key_spec

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

HEAD = "018bcfe56800f123456789abcdef"
YEAR_MS = 400 * 86_400_000


@pytest.fixture
def scene() -> Iterator[Scene]:
    """A scene of the test's own, whose node has room for any batch."""
    with redis.Redis.from_url(shared.url("redis"), protocol=2) as admin, closing((made := Scene(admin)).store):
        made.store.report(made.session, (PoolReport("q", (QueueShare("q"),), 5_000, 5_000),))
        yield made


def push(scene: Scene, jobs: int, size_bytes: int = 10, **options: object) -> Sequence[str]:
    """Push one batch in which each body holds its offset, and return the ids."""
    bodies = [(b"<%d>" % place).ljust(size_bytes, b".") for place in range(jobs)]
    return scene.store.push(NewJobs([NewBatch(replace(job(HEAD + "0000", **options), body=bodies[0]), bodies)])).ids


def complete(scene: Scene, taken) -> None:
    """By runs."""
    runs = [Completed(assignment.held(0), len(assignment.bodies)) for assignment in taken.ranges]
    assert scene.store.finish(scene.session, runs).applied == len(taken)


def bodies(scene: Scene) -> bytes:
    """All that the store has."""
    return b"".join(scene.admin.hvals(scene.prefix + "bodies"))


def calls(scene: Scene, operation: Callable[[], object]) -> list[str]:
    """The commands that its scripts call, with their arguments."""
    with scene.admin.monitor() as monitor:
        operation()
        scene.admin.echo(scene.prefix)
        seen = takewhile(
            lambda one: one != f"ECHO {scene.prefix}", (command["command"] for command in monitor.listen())
        )
        return [one for one in seen if scene.prefix in one and not one.startswith("EVAL")]


def failed_kinds(scene: Scene) -> list[str]:
    return [decode_error(one.error).kind for one in scene.store.jobs(JobState.FAILED, None, 1_000)]


def test_a_waiting_job_of_a_batch_takes_at_most_30_bytes(scene: Scene):
    push(scene, 500)
    assert sum(scene.admin.memory_usage(scene.prefix + key, 0) for key in sorted(scene.keys())) <= 30 * 500


def test_a_batch_goes_its_usual_way_as_one_run(scene: Scene):
    push(scene, 500, delay_s=1.0)
    scene.now_ms += 1_000
    assert scene.store.promote_due(scene.epoch, 500).moved == 500
    scene.store.assign(scene.epoch, Plan((Assignment(scene.session, "q", "q", 500),)))
    taken = scene.store.take(scene.session, ["q"])
    assert [len(assignment.bodies) for assignment in taken.ranges] == [500]
    assert "packs" not in {key for _, key in scene.commands(lambda: complete(scene, taken))}
    assert scene.keys() == {"packs", "bodies", "runs", "more", "ends", "over:completed"}
    assert scene.admin.zcard(scene.prefix + "runs") == scene.admin.hlen(scene.prefix + "ends") == 1


def test_one_job_costs_the_same_however_often_its_batch_is_cut(scene: Scene):
    ids = push(scene, 1_000, 30)
    taken = scene.run(1_000)

    def cost(place: int) -> tuple[int, int]:
        found = calls(
            scene,
            lambda: (
                scene.store.mark_started(scene.session, [Held(*taken[place][:3])]),
                scene.end(taken[place]),
                scene.store.job(ids[place]),
            ),
        )
        return len(found), sum(map(len, found)) // 1_000

    cost(990)  # the scripts are loaded
    whole = cost(900)
    scene.store.mark_started(scene.session, [Held(*one[:3]) for one in taken[:800:2]])
    assert cost(850) == whole


def test_taking_one_job_reads_one_slice_and_writes_none(scene: Scene):
    push(scene, 320, 100)
    scene.run(30)
    (read,) = [one.split() for one in calls(scene, scene.run) if f"{scene.prefix}bodies" in one]
    assert read[0] == "HGET"
    assert scene.admin.hstrlen(*read[1:]) <= 2_048


def test_an_assign_reads_no_more_runs_than_it_needs(scene: Scene):
    scene.store.push(NewJobs([NewBatch(job(f"{HEAD[:-2]}{number:02x}0000"), [b"x"] * 100) for number in range(100)]))
    (read,) = [one for one in calls(scene, lambda: scene.run(100)) if one.startswith(f"HMGET {scene.prefix}packs")]
    assert read.count("*") == 1


def test_a_purge_and_a_forget_take_their_jobs_bodies_out_at_once(scene: Scene):
    ids = push(scene, 300, 20)
    taken = scene.run(3)
    scene.end(taken[1], OutcomeKind.FAILED)
    assert scene.store.purge("q") == 297
    assert [place for place in range(300) if b"<%d>" % place in bodies(scene)] == [0, 1, 2]
    assert scene.store.forget_failed([ids[1]]) == 1
    assert [place for place in range(300) if b"<%d>" % place in bodies(scene)] == [0, 2]
    assert [scene.store.job(ids[place]).body for place in (0, 2)] == [taken[0].body, taken[2].body]


def test_room_is_made_of_the_jobs_of_a_batch_that_are_over(scene: Scene):
    ids = push(scene, 100, 100)
    complete(scene, scene.run(50))
    assert scene.store.make_room(1) == 5_000
    assert [place for place in range(100) if b"<%d>" % place in bodies(scene)] == list(range(50, 100))
    assert (scene.store.job(ids[49]).state, scene.store.job(ids[49]).body) == (JobState.COMPLETED, b"")
    assert [one.body[:4] for one in scene.run(2)] == [b"<50>", b"<51>"]


@pytest.mark.ci
@pytest.mark.parametrize("at_once", [True, False], ids=["at once", "its ids later"])
def test_nothing_stays_of_a_batch_that_is_gone(scene: Scene, *, at_once: bool):
    store, ids = scene.store, push(scene, 600, expires_s=900.0)
    taken = scene.run(300)
    store.mark_started(scene.session, [Held(*taken[7][:3])])
    store.remember(ids[8], taken[8].token, b"step")
    store.cancel(ids[400])
    scene.end(taken[9], OutcomeKind.FAILED, error=b"\x90")
    store.finish(scene.session, [Outcome(Held(*one[:3]), OutcomeKind.COMPLETED, result=b"\x01") for one in taken])
    assert store.purge("q") == 299
    assert store.push([job(ids[599])]).new == store.purge("q") == 1
    if not at_once:
        assert (store.prune_finished(), store.forget_failed(None)) == (300, 1)
        assert b"<" not in bodies(scene)
    scene.now_ms += YEAR_MS
    store.prune(scene.epoch, 100)
    assert scene.keys() == set()
    assert scene.admin.hget(scene.prefix + "store", "packed") == b"0"


@pytest.mark.ci
@pytest.mark.parametrize("garbage", GARBAGE, ids=range(len(GARBAGE)))
@pytest.mark.parametrize("assigned", [False, True])
def test_the_jobs_of_a_batch_of_garbage_fail_and_go(scene: Scene, garbage: bytes, *, assigned: bool):
    ids = push(scene, 5)
    scene.store.push([job("sound")])
    if assigned:
        scene.store.assign(scene.epoch, Plan((Assignment(scene.session, "q", "q", 3),)))
    scene.admin.hset(scene.prefix + "packs", HEAD + "*", garbage)
    with pytest.raises(StoreError, match="can't be read"):
        scene.store.job(ids[2])
    assert scene.store.take(scene.session, ["q"]) == ()
    (sound,) = scene.run(10)
    scene.end(sound)
    assert failed_kinds(scene) == ["DamagedRow"] * 5
    assert scene.store.counts(["q"])[0][1:7] == (0, 0, 0, 0, 5, 1)
    scene.now_ms += YEAR_MS
    scene.store.prune(scene.epoch, 100)
    assert scene.keys() == set()


@pytest.mark.ci
@pytest.mark.parametrize("garbage", [None, *GARBAGE], ids=range(len(GARBAGE) + 1))
@pytest.mark.parametrize("step", [1, 12])
def test_a_slice_of_garbage_fails_its_own_jobs(scene: Scene, garbage: bytes | None, step: int):
    ids, key = push(scene, 12, 490), scene.prefix + "bodies"
    _, middle, _ = sorted(scene.admin.hkeys(key))
    _ = scene.admin.hdel(key, middle) if garbage is None else scene.admin.hset(key, middle, garbage)
    assert [one.id for _ in range(0, 12, step) for one in scene.run(step)] == [*ids[:4], *ids[8:]]
    assert failed_kinds(scene) == ["DamagedRow"] * 4
    assert scene.store.forget_failed(None) == 4


@pytest.mark.ci
@pytest.mark.parametrize("span", ["00010004", "0000ffff", "00030001", "0000000A", "zzzzzzzz", "-0010002"])
def test_a_run_that_its_batch_does_not_have_gives_no_job_twice(scene: Scene, span: str):
    ids, key = push(scene, 10), scene.prefix + "waits:q"
    (run,) = scene.admin.zrange(key, 0, 0)
    forged = run[:14] + span.encode() + run[22:]
    scene.admin.zadd(key, {forged: 0})
    scene.admin.hset(scene.prefix + "moved", forged[:18], msgpack.packb(["q"]))
    assert [one.id for one in scene.run(100)] == list(ids)
    assert (scene.run(100), scene.store.counts(["q"])[0].ready) == ((), 0)


@pytest.mark.ci
@pytest.mark.parametrize("number", ["x", "nan", "-7", "1e308", "0.5", "99999"])
def test_an_absurd_count_of_a_list_keeps_no_job_back_and_ends_with_the_list(scene: Scene, number: str):
    ids = push(scene, 10)
    scene.admin.hset(scene.prefix + "more", "waits:q", number)
    assert scene.store.survey(scene.epoch, 5).ready["q"] >= 1
    assert [one.id for _ in range(4) for one in scene.run(3)] == list(ids)
    scene.store.push([job("a")])
    assert scene.store.counts(["q"])[0].ready == 1


WAITING = {
    "ready": {},
    "delayed": {"delay_s": 9.0},
    "for its steps": {"waits": True},
    "at a gate": {"gate": pack_key_spec(KeySpec("q", ("k",), None, 0))},
}


@pytest.mark.ci
@pytest.mark.parametrize("options", WAITING.values(), ids=WAITING)
@pytest.mark.parametrize("garbage", [None, b"garbage"], ids=["missing", "garbage"])
def test_a_purge_takes_what_cannot_be_read_out_of_its_list(scene: Scene, options: dict, garbage: bytes | None):
    scene.store.push([job("bad", **options)])
    push(scene, 5, delay_s=options.get("delay_s", 0.0))
    for name in ("bad", HEAD + "*"):
        key = scene.prefix + "packs"
        _ = scene.admin.hdel(key, name) if garbage is None else scene.admin.hset(key, name, garbage)
    assert scene.store.purge("q") == (0 if garbage is None else 6)
    assert scene.store.counts(["q"])[0][1:3] == (0, 0)
    assert not {key for key in sorted(scene.keys()) if key.startswith(("waits", "later", "asks"))}


@pytest.mark.ci
def test_random_bytes_in_place_of_any_value_of_a_batch(scene: Scene):
    chance, store = random.Random(40), scene.store
    for number in range(40):
        ids = store.push(NewJobs([NewBatch(job(f"{HEAD[:-2]}{number:02x}0000"), [b"body"] * 9)])).ids
        taken = scene.run(6)
        store.finish(scene.session, [Outcome(Held(*one[:3]), OutcomeKind.COMPLETED, result=b"r") for one in taken[:3]])
        key = scene.prefix + chance.choice(["bodies", "moved", "ends", "ends:results", f"hands:{scene.session}"])
        for field in scene.admin.hkeys(key)[-2:]:
            scene.admin.hset(key, field, chance.randbytes(chance.choice([0, 3, 20, 99])))
        store.records(ids)
        store.finish(scene.session, [Completed(Held(*one[:3]), 3) for one in taken[3:4]])
        assert all(one.body == b"body" for one in scene.run(9))
        store.in_order(JobState.COMPLETED, None, 10)
        store.prune_finished()
    store.push([job("sound")])
    assert [one.id for one in scene.run(9)] == ["sound"]
