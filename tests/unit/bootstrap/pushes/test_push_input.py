"""Unusual input to a push: rates as keys, generators that reuse an object, `with` blocks; and what `help` shows."""

from __future__ import annotations

import asyncio
import inspect
import re
import threading
from contextlib import nullcontext
from dataclasses import dataclass
from uuid import uuid4

import pytest

import callboard
from callboard import testing
from callboard.core.definitions.hooks import hooks
from callboard.core.definitions.options import PUSH_OPTIONS
from callboard.core.errors import StoreUnavailable, UnknownOption, Unserialisable


@dataclass
class Row:
    numbers: list[int]


@callboard.job(name="input.plain")
def plain(row: object = None) -> object:
    return row


@callboard.job(name="input.typed")
def typed(row: Row) -> object:
    return {"numbers": row.numbers}


class InputInstance(callboard.Job):
    number: int

    def handle(self):
        return {"numbers": [self.number]}


def reusing(kind):
    numbers, instance = [0], InputInstance(0)
    row = Row(numbers)
    for number in range(3):
        numbers[0] = instance.number = number
        yield {"plain": plain.bind({"numbers": numbers}), "typed": typed.bind(row), "instance": instance}[kind]


class WithLength:
    """Lazy, as what tqdm makes of a generator."""

    def __init__(self, jobs):
        self.jobs = jobs

    def __len__(self):
        return 3

    def __iter__(self):
        return self.jobs


@pytest.mark.parametrize("kind", ["plain", "typed", "instance"])
@pytest.mark.parametrize("way", ["many", "sized", "hook", "async", "group"])
def test_jobs_have_their_arguments_as_they_were_yielded(kind, way, monkeypatch):
    queue, jobs = testing.memory_queue(cron=False), reusing(kind)
    if way == "hook":
        monkeypatch.setattr(hooks, "around_push", [nullcontext])
    if way == "group":
        ids = [queue.push(callboard.group(jobs))]
    elif way == "async":
        ids = asyncio.run(queue.apush_many(jobs))
    else:
        ids = queue.push_many(WithLength(jobs) if way == "sized" else jobs)
    testing.drain(queue)
    results = queue.results(ids, timeout=0)
    assert (results[0] if way == "group" else results) == [{"numbers": [number]} for number in range(3)]


def test_uncopyable_argument_is_refused_by_name():
    endless = []
    endless.append(endless)
    for value in (threading.Lock(), endless):
        with pytest.raises(Unserialisable, match="row"):
            testing.memory_queue(cron=False).push_many(iter([plain.bind(value)]))


@pytest.mark.parametrize("key", ["2/s", "100/m", "0.5/h", "10 / minute", "5 per second", "100/10s", ["api", "3/Day"]])
def test_a_key_that_reads_as_a_rate_is_refused(key):
    with pytest.raises(callboard.InvalidArgument, match=r"set no rate.*--rate"):
        testing.memory_queue(cron=False).push(plain.bind(), limit=key)
    with pytest.raises(callboard.InvalidArgument, match="set no rate"):
        callboard.job(name=f"input.{uuid4().hex}", limit=key)(lambda: None)


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("key", ["17", "17/mail", "shop/s", "2024/06", "account:2/s"])
def test_other_keys_are_not(key):
    testing.memory_queue(cron=False).push(plain.bind(), limit=key)


@pytest.mark.parametrize(
    ("option", "says"),
    [
        ("rate_limit", "--rate"),
        ("rate", "--rate"),
        ("max_concurrency", "--running"),
        ("time_limit", "mean 'timeout'"),
        ("limits", "mean 'limit'"),
    ],
)
def test_an_option_of_another_queue_leads_to_ours(option, says):
    with pytest.raises(UnknownOption, match=says):
        testing.memory_queue(cron=False).push(plain.bind(), **{option: 2})


def test_help_names_each_option_of_a_push():
    queue = testing.memory_queue(cron=False)
    for push in (queue.push, queue.apush):
        assert set(PUSH_OPTIONS) < set(inspect.signature(push).parameters)
    assert {*re.findall(r"(?m)^ +(\w+): ", inspect.getdoc(queue.push))} > set(PUSH_OPTIONS)


def test_the_last_with_block_closes_the_connections():
    url = f"memory://{uuid4().hex}"

    async def inner():
        async with callboard.connect(url, queue="other") as other:
            return await other.apush(plain.bind())

    with callboard.connect(url) as queue:
        assert queue.job(asyncio.run(inner())).queue == "other"
    with pytest.raises(StoreUnavailable):
        queue.stats()
    with callboard.connect(url) as again:
        again.push(plain.bind())
        again.close()


def test_an_async_with_block_closes_them_also_after_an_error():
    queue = callboard.connect(f"memory://{uuid4().hex}")

    async def fail():
        async with queue:
            raise LookupError

    with pytest.raises(LookupError):
        asyncio.run(fail())
    with pytest.raises(StoreUnavailable):
        queue.stats()


def test_a_with_block_closes_nothing_that_others_use():
    url = f"memory://{uuid4().hex}"
    kept = callboard.connect(url)
    with callboard.connect(url) as queue:
        job_id = queue.push(plain.bind())
    assert kept.job(job_id).state == "ready"
    kept.close()
    with testing.as_default(testing.memory_queue(cron=False)) as of_test:
        with callboard.connect() as queue:
            job_id = queue.push(plain.bind())
        assert of_test.job(job_id).state == "ready"
