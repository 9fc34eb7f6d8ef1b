"""Many jobs pushed to Redis: a batch is packed while the server works on the one before, and sent when that is done."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from uuid import uuid4

import pytest
import servers
from rediskit import client, job, opened
from servers import shared

import callboard
from callboard.core.errors import InvalidArgument, QueueFull, StoreReset
from callboard.core.records import QueueLimits


@callboard.job(name="redis.lost")
def lost() -> None:
    """Nothing."""


@pytest.fixture
def store():
    with opened(f"{shared.url('redis')}?name=test-{uuid4().hex}") as made:
        yield made


def batches(prefix, count, size=3):
    return [[job(f"{prefix}{at}-{n}") for n in range(size)] for at in range(count)]


def waiting(store):
    return sum(row.ready for row in store.counts())


def test_each_batch_is_packed_while_the_one_before_is_carried_out(store, monkeypatch):
    steps = []
    pack, exchange = type(store)._pack, type(store._client)._exchange

    def pushed_batches(self, jobs):
        steps.append(f"pack {jobs[0].id}")
        return pack(self, jobs)

    def exchanges(self, connection, packed, answer_s, meanwhile):
        steps.append("send")
        answer = exchange(self, connection, packed, answer_s, meanwhile)
        steps.append("answer")
        return answer

    store.push([job("warm")])  # the script is loaded
    monkeypatch.setattr(type(store), "_pack", pushed_batches)
    monkeypatch.setattr(type(store._client), "_exchange", exchanges)
    receipts = list(store.push_in_turn(batches("a", 3)))
    assert steps == ["pack a0-0", "send", "pack a1-0", "answer", "send", "pack a2-0", "answer", "send", "answer"]
    assert [receipt.ids for receipt in receipts] == [tuple(f"a{at}-{n}" for n in range(3)) for at in range(3)]
    assert waiting(store) == 10


def test_a_batch_that_is_known_keeps_its_ids(store):
    first, second = batches("b", 2)
    store.push(second[:1])
    receipts = list(store.push_in_turn([first, [replace(second[0]), second[1]], second]))
    assert [receipt.new for receipt in receipts] == [3, 1, 1]
    assert receipts[2].ids == ("b1-0", "b1-1", "b1-2")


def test_nothing_is_written_behind_a_batch_that_is_refused(store):
    before = waiting(store)
    store.set_limits("q", QueueLimits(before + 4, None))
    done = store.push_in_turn([*batches("c", 2), [job("c2-0")]])
    assert next(done).new == 3
    with pytest.raises(QueueFull):
        next(done)
    assert waiting(store) == before + 3
    store.set_limits("q", QueueLimits(None, None))


def test_a_batch_that_can_not_be_packed_raises_when_its_turn_has_come(store, monkeypatch):
    monkeypatch.setattr("callboard.backends.store.redis.producer.PUSH_MAX_BYTES", 1_000)
    before = waiting(store)
    done = store.push_in_turn([[job("d0")], [replace(job("d1"), body=bytes(2_000))], [job("d2")]])
    assert next(done).ids == ("d0",)
    with pytest.raises(InvalidArgument):
        next(done)
    assert waiting(store) == before + 1
    store.push([job("d3")])  # its connection is as good as before
    assert waiting(store) == before + 2


@pytest.mark.ci
@pytest.mark.parametrize("emptied", [True, False], ids=["emptied", "restored"])
def test_program_gets_one_error_for_lost_jobs_and_continues(emptied):
    """As a web server does whose Redis without a file was restarted: no push would succeed until it is, too."""
    with servers.redis() as server, client(server) as admin, closing(callboard.connect(server.url)) as queue:
        before = {key: admin.dump(key) for key in admin.keys("*")}
        queue.push(lost.bind())
        admin.flushall()
        for key, data in () if emptied else before.items():
            admin.restore(key, 0, data)
        with pytest.raises(StoreReset):
            queue.push(lost.bind())
        queue.push(lost.bind())
        assert queue.stats().pending_jobs == 1
