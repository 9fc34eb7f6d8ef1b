"""The Redis store's keys match docs/internals/stores.md, and none is left behind."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest
import redis
from rediskit import job
from redisscenes import Scene
from servers import shared

from callboard.backends.store.redis import open_redis
from callboard.core.errors import StoreError
from callboard.core.leader.unroutable import unroutable_list
from callboard.core.records import (
    Assignment,
    JobState,
    OutcomeKind,
    Plan,
    UniqueUntil,
)
from callboard.core.storage.key_spec import KeySpec, pack_key_spec

if TYPE_CHECKING:
    from collections.abc import Iterator


LARGE = bytes(100_000)


@pytest.fixture
def scene() -> Iterator[Scene]:
    """A scene of the test's own."""
    with redis.Redis.from_url(shared.url("redis"), protocol=2) as admin, closing((made := Scene(admin)).store):
        yield made


def test_single_push_writes_three_keys(scene: Scene):
    called = scene.commands(lambda: scene.store.push([job("a")]))
    assert {key for command, key in called if command in {"HSET", "HSETNX", "ZADD", "SADD", "HINCRBY"}} == {
        "packs",
        "waits:q",
        "store",
    }


@pytest.mark.parametrize("options", [{}, {"unique": "k"}, {"expires_s": 9.0}], ids=["plain", "unique", "expires"])
def test_a_job_that_goes_its_usual_way_has_no_life_and_its_batch_stays_as_it_is(scene: Scene, options: dict):
    scene.store.push([job("a", **options)])
    batch = scene.admin.hget(scene.prefix + "packs", "a")
    (taken,) = scene.run()
    assert scene.keys() - {"keys"} == {"packs", "hands:", "moved"}
    scene.end(taken)
    assert scene.keys() == {"packs", "ends", "over:completed"}
    assert scene.admin.hget(scene.prefix + "packs", "a") == batch
    assert (scene.store.job("a").attempts, scene.store.job("a").token) == (1, taken.token)


def test_a_plain_finish_reads_no_batch(scene: Scene):
    scene.store.push([job("a")])
    (taken,) = scene.run()
    assert "packs" not in {key for _, key in scene.commands(lambda: scene.end(taken, result=b"\x01"))}
    assert scene.store.job("a").result == b"\x01"


def test_large_arguments_are_read_only_for_who_gets_them(scene: Scene):
    scene.store.push([replace(job("a", delay_s=1.0), body=LARGE)])
    scene.now_ms += 1_000

    def operations() -> None:
        scene.store.promote_due(scene.epoch, 10)
        scene.store.assign(scene.epoch, Plan((Assignment(scene.session, "q", "q", 1),)))
        assert scene.store.job_states(["a"]) == {"a": JobState.ASSIGNED}

    assert "bodies" not in {key for _, key in scene.commands(operations)}
    assert scene.admin.hstrlen(scene.prefix + "packs", "a") < 200
    assert [one.body for one in scene.store.take(scene.session, ["q"])] == [LARGE]


@pytest.mark.parametrize("at_once", [True, False], ids=["at once", "its id later"])
def test_nothing_stays_of_jobs_that_are_gone(scene: Scene, *, at_once: bool):
    store = scene.store
    store.push(
        [
            replace(job("done", unique="p", unique_until=UniqueUntil.PERIOD, unique_period_s=5.0), body=LARGE),
            job("failed", unique="k"),
            job("shelved"),
            job("retried", expires_s=50.0),
            job("stopped"),
            job("gated", gate=pack_key_spec(KeySpec("q", ("k",), None, 0))),
            job("later", delay_s=9.0, expires_s=99.0),
            job("f~a", waits=True),
        ]
    )
    done, failed, unroutable, retried, stopped = scene.run(5)
    store.remember("done", done.token, b"step")
    store.await_end("retried")
    store.cancel("stopped")
    scene.end(done, result=b"\x01", progress=(1.0, ""))
    scene.end(failed, OutcomeKind.FAILED, error=b"\x90")
    scene.end(unroutable, OutcomeKind.NOT_KNOWN, shelf=unroutable_list("q", "app.work"))
    scene.end(retried, OutcomeKind.RETRY, delay_s=5.0, error=b"\x90")
    scene.end(stopped, OutcomeKind.CANCELLED)
    assert store.purge("q") == 5
    if not at_once:
        assert (store.prune_finished(), store.forget_failed(None)) == (2, 1)
        assert scene.keys() == {"packs", "ends", "over:forgotten", "keys", "keys:until", "told"}
    scene.now_ms += 400 * 86_400_000
    store.prune(scene.epoch, 100)
    assert scene.keys() == {"told"}, "the leader has yet to hear the news"


def test_nothing_stays_of_a_job_that_its_node_has_purged(scene: Scene):
    scene.store.push([replace(job("a", unique="k", expires_s=50.0), body=LARGE)])
    (first,) = scene.run()
    scene.store.remember("a", first.token, b"step")
    scene.end(first, OutcomeKind.RETRY, error=b"\x90")
    scene.end(*scene.run(), OutcomeKind.PURGED)
    scene.now_ms += 400 * 86_400_000
    scene.store.prune(scene.epoch, 100)
    assert scene.keys() == set()


def test_the_end_of_a_purged_batch_leaves_the_new_job_of_its_id_alone(scene: Scene):
    scene.store.push([job("a")])
    scene.store.purge("q")
    assert scene.store.push([job("a")]).new == 1
    scene.now_ms += 86_400_000
    assert scene.store.prune(scene.epoch, 100) == 1
    assert [one.id for one in scene.run()] == ["a"]


@pytest.mark.parametrize("schema", [2, 1_002, 3, 1_003])
def test_a_layout_that_was_never_released_is_refused_by_name(scene: Scene, schema: int):
    scene.admin.hset(scene.prefix + "store", "schema", schema)
    with pytest.raises(StoreError, match=f"schema version {schema % 1_000}, which was never released"):
        open_redis(scene.url)
