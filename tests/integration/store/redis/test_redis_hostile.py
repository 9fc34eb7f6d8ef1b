"""Foreign data under the Redis store's keys: it goes to the failed list or raises StoreError; the node lives."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING
from uuid import uuid4

import msgpack
import pytest
import redis
from redisscenes import GARBAGE
from servers import shared

from callboard.backends.store.redis import open_redis
from callboard.core.error_record import decode_error
from callboard.core.errors import CodecError, QueueError, StoreError
from callboard.core.records import (
    Assignment,
    Held,
    JobState,
    ListHead,
    NewJob,
    NodeInfo,
    Outcome,
    OutcomeKind,
    Plan,
    PoolReport,
    QueueShare,
    TermClaim,
)
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.storage.wait_lists import LATER

if TYPE_CHECKING:
    from collections.abc import Iterator

    from callboard.backends.store.redis import RedisStore

POOL = (PoolReport("q", (QueueShare("q"),), 50, 50),)


class Scene:
    """A store with a leader and a node, and an enemy who may write any key."""

    def __init__(self, url: str) -> None:
        self.name = f"hostile-{uuid4().hex}"
        self.enemy = redis.Redis.from_url(url, protocol=2)
        self.store: RedisStore = open_redis(f"{url}?name={self.name}")
        self.epoch = self.store.begin_term(TermClaim("c", "redis", 1, "boot"))
        self.session = self.store.open_session(NodeInfo("n", "boot"), 5.0, POOL)

    def key(self, name: str) -> str:
        """A key of the store's."""
        return f"{{{self.name}}}:{name}"

    def everything(self) -> dict[bytes, object]:
        """All keys and what they hold."""
        enemy = self.enemy  # the dump of a large hash changes as it is read
        return {
            key: enemy.hgetall(key) if enemy.type(key) == b"hash" else enemy.dump(key)
            for key in enemy.scan_iter(self.key("*"))
        }

    def push(self, *ids: str, **options: object) -> None:
        """Push jobs."""
        self.store.push([NewJob(one, "app.work", "q", b"\x81\xa1a\x80", **options) for one in ids])

    def run(self, job_id: str) -> bytes:
        """The name of the job's run."""
        return b"%014d00000001%b" % (self.pack(job_id)[0], job_id.encode())

    def pack(self, job_id: str) -> list:
        """Return the job's batch."""
        return msgpack.unpackb(self.enemy.hget(self.key("packs"), job_id), raw=True)

    def spoil(self, job_id: str, place: int, value: object) -> None:
        """Overwrite one part of the job's batch."""
        batch = self.pack(job_id)
        batch[place] = value
        self.enemy.hset(self.key("packs"), job_id, msgpack.packb(batch, use_bin_type=False))

    def assign(self, *, take: bool = False):
        """Assign what is ready."""
        plan = Plan((Assignment(self.session, "q", "q", 50),))
        return self.store.assign(self.epoch, plan, self.session if take else None)

    def ends(self, taken) -> None:
        """Finish jobs."""
        self.store.finish(
            self.session, [Outcome(Held(one.ref, one.id, one.token), OutcomeKind.COMPLETED) for one in taken]
        )

    def failed_kinds(self) -> list[str]:
        """Why jobs are on the failed list."""
        return [
            decode_error(self.enemy.hget(self.key("lives:error"), run[:18])).kind
            for run in self.enemy.zrange(self.key("over:failed"), 0, -1)
        ]


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    """A database without the keys of other tests: the scenes look through all keys, again and again."""
    with shared.redis_database() as address:
        yield address


@pytest.fixture
def scene(url: str) -> Iterator[Scene]:
    """A scene of the test's own."""
    made = Scene(url)
    yield made
    made.store.close()
    for key in made.enemy.scan_iter(made.key("*")):
        made.enemy.delete(key)
    made.enemy.close()


NAME, DUE, OPTIONS, BODIES = 4, 6, 11, 13
"""Field positions in a batch."""


@pytest.mark.ci
@pytest.mark.parametrize("garbage", GARBAGE, ids=range(len(GARBAGE)))
@pytest.mark.parametrize("when", ["it is assigned", "it is assigned and taken", "it is taken"])
def test_a_batch_of_garbage_leaves_the_queue_and_the_others_run(scene: Scene, garbage: bytes, when: str):
    scene.push("a", "bad", "c")
    if when == "it is taken":
        scene.assign()
    scene.enemy.hset(scene.key("packs"), "bad", garbage)
    taken = scene.assign(take=when.endswith("and taken")).taken or scene.store.take(scene.session, ["q"])
    assert [one.id for one in taken] == ["a", "c"]
    scene.ends(taken)
    assert scene.failed_kinds() == ["DamagedRow"]
    assert scene.store.job("bad").state is JobState.FAILED
    assert scene.store.counts(["q"])[0][1:7] == (0, 0, 0, 0, 1, 2)
    assert scene.assign().assigned == {}
    assert scene.store.survey(scene.epoch, 10).ready == {}


@pytest.mark.ci
@pytest.mark.parametrize("garbage", GARBAGE, ids=range(len(GARBAGE)))
@pytest.mark.parametrize("take", [False, True])
def test_job_with_corrupt_state_does_not_restart(scene: Scene, garbage: bytes, take: bool):  # noqa: FBT001 - a parameter
    scene.push("a", "bad", "c")
    scene.enemy.hset(scene.key("lives"), scene.run("bad")[:18], garbage)
    taken = scene.assign(take=take).taken or scene.store.take(scene.session, ["q"])
    assert [one.id for one in taken] == ["a", "c"]
    assert scene.failed_kinds() == ["DamagedRow"]
    scene.store.retry_failed("bad", None)
    assert [one.id for one in scene.assign(take=True).taken] == ["bad"]


@pytest.mark.parametrize(
    ("place", "value"),
    [
        (OPTIONS, b""),
        (OPTIONS, b"\xc1\xc1"),
        (OPTIONS, b"\x90"),
        (OPTIONS, b"x" * 5_000),
        (NAME, b"\xff"),
        (BODIES, 700),
        (DUE, 0.5),
        (DUE, float("nan")),
    ],
    ids=range(8),
)
def test_a_job_with_a_part_of_garbage_fails_and_the_others_run(scene: Scene, place: int, value: object):
    scene.push("a", "bad", "c")
    scene.spoil("bad", place, value)
    scene.assign()
    assert [one.id for one in scene.store.take(scene.session, ["q"])] == ["a", "c"]
    assert scene.failed_kinds() == ["DamagedRow"]
    assert scene.store.counts(["q"])[0][4:6] == (2, 1)
    scene.push("later")
    scene.assign()
    (later,) = scene.store.take(scene.session, ["q"])
    scene.store.finish(scene.session, [Outcome(Held(later.ref, later.id, later.token), OutcomeKind.FAILED)])
    assert {one.id for one in scene.store.jobs(JobState.FAILED, None, 10)} == {"bad", "later"}, "one hides no other"
    assert scene.store.job("bad").state is JobState.FAILED
    assert scene.store.forget_failed(["bad"]) == 1


def test_an_id_that_is_not_utf8_fails_alone_and_can_be_named(scene: Scene):
    scene.push("a", "bad", "c")
    run, place = scene.enemy.zrange(scene.key("waits:q"), 1, 1, withscores=True)[0]
    scene.enemy.zrem(scene.key("waits:q"), run)
    scene.enemy.zadd(scene.key("waits:q"), {run.replace(b"bad", b"b\xffd"): place})
    scene.enemy.hset(scene.key("packs"), b"b\xffd", scene.enemy.hget(scene.key("packs"), "bad"))
    scene.enemy.sadd(scene.key("queues"), b"\xff")
    scene.assign()
    assert [one.id for one in scene.store.take(scene.session, ["q"])] == ["a", "c"]
    assert [one.id for one in scene.store.jobs(JobState.FAILED, None, 10)] == [r"b\xffd"]
    assert r"\xff" in {one.queue for one in scene.store.counts()}
    assert scene.store.survey(scene.epoch, 10).ready == {}
    assert scene.store.job(r"b\xffd").state is JobState.FAILED
    scene.store.retry_failed(r"b\xffd", None)
    scene.assign()
    assert scene.store.take(scene.session, ["q"]) == ()
    assert scene.store.forget_failed([r"b\xffd"]) == 1


def test_corrupt_data_of_a_failed_job_hides_no_other(scene: Scene):
    scene.push("a", "b")
    scene.assign()
    taken = scene.store.take(scene.session, ["q"])
    scene.store.finish(
        scene.session,
        [Outcome(Held(one.ref, one.id, one.token), OutcomeKind.FAILED, progress=(0.5, "half")) for one in taken],
    )
    for key in ("lives:history", "lives:error"):
        scene.enemy.hset(scene.key(key), scene.run("a")[:18], b"\xff\xc1")
    scene.enemy.hset(scene.key("notes:progress"), "a", b"\xff\xc1")
    assert {one.id for one in scene.store.jobs(JobState.FAILED, None, 10)} == {"a", "b"}
    scene.push("c")
    scene.enemy.hset(scene.key("packs"), "a", b"garbage")
    with pytest.raises(StoreError, match=r"the batch of job 'a' .* can't be read"):
        scene.store.job("a")
    assert {one.id for one in scene.store.jobs(JobState.FAILED, None, 10)} == {"b"}


@pytest.mark.ci
@pytest.mark.parametrize("number", ["1e308", "-1", "nan", "inf", "99999999999999999999"])
@pytest.mark.parametrize("field", ["writes", "epoch", "hand"])
def test_an_absurd_number_in_the_stores_own_record_is_a_clear_error(scene: Scene, url: str, field: str, number: str):
    scene.push("a")
    scene.enemy.hset(scene.key("store"), field, number)
    operations = [
        lambda: scene.push("b"),
        scene.assign,
        scene.store.counts,
        scene.store.fence,
        lambda: scene.store.begin_term(TermClaim("c", "redis", 2, "boot")),
        lambda: open_redis(f"{url}?name={scene.name}").counts(),
    ]
    for operation in operations:
        with pytest.raises(StoreError, match=r"own record says .* restore the store from a copy"):
            operation()


def test_a_run_whose_batch_is_missing_leaves_its_queue(scene: Scene):
    scene.push("a", "gone")
    scene.enemy.hdel(scene.key("packs"), "gone")
    scene.enemy.zadd(scene.key("waits:q"), {b"no run of ours": 0})
    scene.assign()
    assert [one.id for one in scene.store.take(scene.session, ["q"])] == ["a"]
    assert scene.enemy.zcard(scene.key("waits:q")) == 0
    assert scene.store.job("gone") is None


def test_a_delayed_batch_of_garbage_fails_and_the_others_become_ready(scene: Scene):
    scene.push("a", "bad", "gone", delay_s=900.0)
    for key in ("waits:/later", "later:q"):
        scene.enemy.zadd(scene.key(key), {scene.run("a"): 1, scene.run("bad"): 0, scene.run("gone"): 0})
    scene.enemy.hset(scene.key("packs"), "bad", b"garbage")
    scene.enemy.hdel(scene.key("packs"), "gone")
    assert scene.store.promote_due(scene.epoch, 10) == (2, None, 0)
    assert scene.store.counts(["q"])[0].delayed == 0
    assert [one.id for one in scene.assign(take=True).taken] == ["a"]
    assert scene.failed_kinds() == ["DamagedRow"]


def test_a_batch_of_garbage_hides_none_behind_it_in_a_list(scene: Scene):
    scene.push("bad", "b", "c", delay_s=900.0)
    scene.enemy.hset(scene.key("packs"), "bad", b"garbage")
    assert [one.id for one in scene.store.read_wait_lists([ListHead(LATER, 1)]).heads[0]] == ["b"]
    assert [one.id for one in scene.store.in_order(JobState.DELAYED, None, 10).jobs] == ["b", "c"]


def test_a_run_that_claims_another_state_or_queue_is_not_assigned(scene: Scene):
    scene.push("a")
    scene.store.push([NewJob("other", "app.work", "r", b"\x80")])
    scene.enemy.zadd(scene.key("waits:q"), {scene.run("other"): 0})
    taken = scene.assign(take=True).taken
    assert [one.id for one in taken] == ["a"]
    scene.enemy.zadd(scene.key("waits:q"), {scene.run("a"): 0})  # it runs
    assert scene.assign().assigned == {}
    scene.ends(taken)
    assert scene.store.job("a").state is JobState.COMPLETED
    assert scene.store.job("other").state is JobState.READY


@pytest.mark.parametrize("field", ["info", "pools"])
def test_a_session_of_garbage_gets_nothing_and_can_end(scene: Scene, field: str):
    scene.push("a")
    scene.assign()
    scene.enemy.hset(scene.key(f"s:{scene.session}"), field, b"\xc1garbage")
    (view,) = scene.store.survey(scene.epoch, 10).sessions
    assert (view.session, view.pools) == (scene.session, ())
    assert scene.store.end_session(scene.epoch, scene.session, "x").handed_back == 1


@pytest.mark.parametrize("number", ["1e308", "nan", "x"])
def test_a_session_with_an_absurd_count_of_jobs_gets_nothing_and_hides_no_other(scene: Scene, number: str):
    other = scene.store.open_session(NodeInfo("m", "boot-m"), 5.0, POOL)
    scene.push("a")
    scene.assign()
    scene.enemy.hset(scene.key(f"s:{scene.session}:q"), "q", number)
    seen = scene.store.survey(scene.epoch, 10).sessions
    assert {view.info.node: len(view.pools) for view in seen} == {"n": 0, "m": 1}
    assert other in {view.session for view in scene.store.sessions()}


KEYS = [
    "packs",
    "bodies",
    "moved",
    "lives",
    "ends",
    "queues",
    "q:q",
    "waits",
    "waits:q",
    "waits:/later",
    "later:q",
    "asks:q",
    "waits:/alone q",
    "notes:expires:in:",
    "over:completed",
    "over:cancelled",
    "over:failed",
    "over:forgotten",
    "keys",
    "keys:until",
    "sessions",
    "notes:draining",
    "notes:desired",
    "notes:cron",
    "notes:cron:in:",
    "notes:guard",
    "ends:until",
    "s:*",
    "s:*:q",
    "s:*:stop",
    "hands:*",
    "hands:*:new",
    "runs",
    "more",
    "counting",
]


@pytest.mark.ci
@pytest.mark.parametrize("key", KEYS)
def test_a_key_of_another_type_raises_no_other_error_than_ours(scene: Scene, key: str):
    scene.push("a", "b", unique=None)
    key = key.replace("*", str(scene.session))
    scene.enemy.delete(scene.key(key))
    scene.enemy.set(scene.key(key), "not of this type")
    operations = [
        lambda: scene.push("x"),
        lambda: scene.store.push([NewJob("large", "app.work", "q", bytes(2_000))]),
        lambda: scene.push("y", delay_s=900.0, expires_s=1_000.0, unique="k"),
        lambda: scene.store.cancel("y"),
        lambda: scene.store.survey(scene.epoch, 10),
        lambda: scene.assign(take=True),
        lambda: scene.store.promote_due(scene.epoch, 10),
        lambda: scene.store.beat(scene.session, POOL),
        lambda: scene.store.prune(scene.epoch, 10),
        scene.store.counts,
        lambda: scene.store.cancel("a"),
        lambda: scene.store.jobs(JobState.READY, None, 10),
        lambda: scene.store.job("a"),
        lambda: read_schedules(scene.store),
    ]
    for operation in operations:
        before = scene.everything()
        try:
            operation()
        except QueueError:  # which one is not the point: nothing else than ours comes out
            assert scene.everything() == before, "it failed before its first write"


def test_random_bytes_in_place_of_any_value(scene: Scene):
    chance = random.Random(4711)
    for number in range(60):
        scene.push(f"j{number}")
        run = scene.run(f"j{number}")
        key, field = chance.choice([("packs", run[22:]), ("lives", run[:18]), ("moved", run[:18]), ("ends", run[:18])])
        scene.enemy.hset(scene.key(key), field, chance.randbytes(chance.choice([0, 3, 50, 99, 104, 140, 400])))
        scene.assign()
        taken = scene.store.take(scene.session, ["q"])
        assert all(isinstance(one.body, bytes) for one in taken)
        scene.ends(taken)
    scene.push("sound")
    scene.assign()
    assert [one.id for one in scene.store.take(scene.session, ["q"])] == ["sound"]


def test_an_answer_of_another_program_is_a_store_error(scene: Scene, monkeypatch: pytest.MonkeyPatch):
    for answer in (b"\xc1", b"", b"\x90", b"\x93\x00", b"PONG", 7, None, [b"a"], b"\x92\xa1x\x00" * 2):
        monkeypatch.setattr(scene.store._client, "call", lambda _packed, answer=answer, **_more: answer)
        with pytest.raises((StoreError, CodecError)):
            scene.store.counts()
        if not isinstance(answer, int):  # as a lone job's push answers
            with pytest.raises(StoreError, match="unexpected reply from the script"):
                scene.push("b")
