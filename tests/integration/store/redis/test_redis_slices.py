"""The Redis store works in slices, so that no script keeps the server for long: reads, purge, forget, batches."""

from __future__ import annotations

import random
from itertools import takewhile
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
import redis
from kit import eventually
from servers import shared

from callboard.backends.store.redis import open_redis, operator, reads
from callboard.core.errors import InvalidArgument
from callboard.core.records import (
    Assignment,
    Held,
    JobState,
    NewJob,
    NodeInfo,
    Outcome,
    OutcomeKind,
    Plan,
    PoolReport,
    QueueShare,
    TermClaim,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from callboard.backends.store.redis import RedisStore

QUEUES = ("q", "r")


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> Iterator[RedisStore]:
    """A store that reads 7 rows at a time."""
    monkeypatch.setattr(reads, "_SCAN_MAX", 7)
    monkeypatch.setattr(operator, "_AT_ONCE", 7)
    made = open_redis(f"{shared.url('redis')}?name=slices-{uuid4().hex}")
    yield made
    made.close()


def job(number: int, **options: object) -> NewJob:
    """A job."""
    return NewJob(f"j{number:04d}", "app.work", QUEUES[number % 2], b"\x80", **options)


def scene(store: RedisStore) -> None:
    """Jobs in every state, of two queues, of random priority."""
    chance = random.Random(7)
    epoch = store.begin_term(TermClaim("c", "redis", 1, "boot"))
    pools = tuple(PoolReport(queue, (QueueShare(queue),), 500, 500) for queue in QUEUES)
    sessions = [store.open_session(NodeInfo(f"n{n}", f"b{n}"), 5.0, pools) for n in range(3)]
    store.push(
        [job(n, priority=chance.randint(-5, 5), delay_s=chance.choice([0.0, 0.0, 0.0, 0.0, 900.0])) for n in range(300)]
    )
    for session in sessions:
        for queue in QUEUES:
            store.assign(epoch, Plan((Assignment(session, queue, queue, 30),)))
        taken = list(store.take(session, QUEUES))
        chance.shuffle(taken)
        kinds = [chance.choice([OutcomeKind.COMPLETED, OutcomeKind.FAILED, OutcomeKind.CANCELLED]) for _ in taken[:45]]
        store.finish(
            session,
            [
                Outcome(Held(one.ref, one.id, one.token), kind, 0.0, b"x")
                for one, kind in zip(taken, kinds, strict=False)
            ],
        )
        store.assign(epoch, Plan((Assignment(session, "q", "q", 5),)))


@pytest.mark.ci
def test_pages_are_whole_and_in_order_however_many_slices_they_take(store: RedisStore):
    scene(store)
    every = [store.job(f"j{n:04d}") for n in range(300)]
    for state in JobState:
        for queue in (None, *QUEUES):
            expected = [one.id for one in reversed(every) if one.state is state and queue in {None, one.queue}]
            assert [one.id for one in store.jobs(state, queue, 1_000)] == expected
            assert [one.id for one in store.jobs(state, queue, 5)] == expected[:5]
            pages, before = [], None
            while page := store.jobs(state, queue, 4, before):
                pages += [one.id for one in page]
                before = page[-1].id
            assert pages == expected, (state, queue)


def test_purge_removes_all_waiting_jobs_in_several_operations(store: RedisStore):
    scene(store)
    counts = {one.queue: one for one in store.counts()}
    waiting = counts["q"].delayed + counts["q"].ready + counts["q"].assigned
    assert waiting > 20
    assert store.purge("q") == waiting
    after = {one.queue: one for one in store.counts()}
    assert after["q"]._replace(delayed=0, ready=0, assigned=0) == after["q"]
    assert after["r"] == counts["r"]
    assert after["q"].running == counts["q"].running


def test_purge_takes_all_that_waited_however_many_are_pushed_meanwhile(store: RedisStore, monkeypatch):
    """Newer jobs stay, and those before the others in the order hide none."""
    scene(store)
    operation, pushed = store._call, []

    def and_push(name: str, *arguments: object) -> object:
        done = operation(name, *arguments)
        if name == "purge":
            names = [f"new-{len(pushed) + n}" for n in range(9)]
            new = [NewJob(name, "app.work", "q", b"\x80", 100, delay_s=n) for n, name in enumerate(names)]
            pushed.extend(store.push(new).ids)
        return done

    monkeypatch.setattr(store, "_call", and_push)
    store.purge("q")
    waiting = {
        one.id
        for state in (JobState.DELAYED, JobState.READY, JobState.ASSIGNED)
        for one in store.jobs(state, "q", 1_000)
    }
    assert waiting == set(pushed)


def test_poll_reads_only_due_jobs_and_the_next_one(store: RedisStore):
    """Several times a second, however many wait: reported by the server, and read again."""
    epoch = store.begin_term(TermClaim("c", "redis", 1, "boot"))
    store.push([job(n, delay_s=900.0) for n in range(600)])
    with redis.Redis.from_url(shared.url("redis"), protocol=2) as admin:
        with admin.monitor() as monitor:
            assert store.promote_due(epoch, 100).moved == 0
            admin.echo("done")
            seen = (command["command"].split() for command in monitor.listen())
            reads = [
                one
                for one in takewhile(lambda one: one != ["ECHO", "done"], seen)
                if one[0].startswith("Z") and one[1].startswith(store._key.decode().removesuffix("store"))
            ]
        found = [admin.execute_command(*one) for one in reads]
    assert max(map(len, found)) == 2, "one job, and when it is due"


@pytest.mark.ci
@pytest.mark.parametrize("queue", [None, "q"])
def test_forget_removes_all_failed_jobs_in_several_operations(store: RedisStore, queue: str | None):
    scene(store)
    failed = len(store.jobs(JobState.FAILED, queue, 1_000))
    assert failed > 20
    assert store.forget_failed(None, queue) == failed
    assert store.jobs(JobState.FAILED, queue, 1_000) == ()
    left = len(store.jobs(JobState.FAILED, None, 1_000))
    assert (left > 0) == (queue is not None)
    names = [one.id for one in store.jobs(JobState.FAILED, None, 1_000)]
    assert store.forget_failed([*names, *names, "nope"]) == left


@pytest.mark.ci
def test_a_batch_of_more_than_a_script_passes_at_once(store: RedisStore):
    many = [job(number, unique=f"k{number}" if number % 3 else None) for number in range(6_001)]
    assert store.push(many).new == 6_001
    assert store.push(many).new == 0
    epoch = store.begin_term(TermClaim("c", "redis", 1, "boot"))
    pools = tuple(PoolReport(queue, (QueueShare(queue),), 5_000, 5_000) for queue in QUEUES)
    session = store.open_session(NodeInfo("n", "b"), 5.0, pools)
    store.assign(epoch, Plan(tuple(Assignment(session, queue, queue, 5_000) for queue in QUEUES)))
    taken = store.take(session, QUEUES)
    assert len({one.token for one in taken}) == len(taken) == 6_001
    receipt = store.finish(session, [Outcome(Held(one.ref, one.id, one.token), OutcomeKind.COMPLETED) for one in taken])
    assert (receipt.applied, receipt.stale) == (6_001, ())
    assert store.prune(epoch, 10_000) == 0
    assert store.push([job(6_002, unique="k1")]).new == 1, "its key is free"


def test_a_push_that_no_server_takes_is_refused(store: RedisStore):
    body = bytes(100 << 20)
    with pytest.raises(InvalidArgument, match="MiB"):
        store.push([NewJob(f"big-{number}", "app.work", "q", body) for number in range(3)])


def test_the_first_page_of_ended_jobs_reads_none_that_ended_before_its_pushes(store: RedisStore, monkeypatch):
    def complete(numbers: range) -> None:
        store.push([job(2 * number) for number in numbers])
        store.assign(epoch, Plan((Assignment(session, "q", "q", len(numbers)),)))
        for one in reversed(list(store.take(session, ["q"]))):
            next_millisecond()
            store.finish(session, [Outcome(Held(one.ref, one.id, one.token), OutcomeKind.COMPLETED)])
        next_millisecond()

    def next_millisecond() -> None:
        now_ms = store.store_now_ms()
        eventually(lambda: store.store_now_ms() > now_ms, 10.0, "the clock advances")

    epoch = store.begin_term(TermClaim("c", "redis", 1, "boot"))
    session = store.open_session(NodeInfo("n", "b"), 60.0, (PoolReport("q", (QueueShare("q"),), 500, 500),))
    complete(range(30))
    complete(range(30, 40))  # the newest end first, so the first slice lacks them
    call, scripts = store._call, []
    monkeypatch.setattr(store, "_call", lambda name, *arguments: scripts.append(name) or call(name, *arguments))
    assert [one.id for one in store.jobs(JobState.COMPLETED, None, 3)] == ["j0078", "j0076", "j0074"]
    assert scripts.count("index") == 2
