"""What a replay finds of a job's pushes between steps and of its steps' changes, on each store."""

from __future__ import annotations

import asyncio

import pytest
from durable_rig import Days

import callboard
from callboard import current_job
from callboard.backends.durable.pushes_between_steps import RECORDS_MAX
from callboard.pushes import shared_writes

SEEN: list = []


@pytest.fixture
def days(rig):
    SEEN.clear()
    return Days(rig)


@callboard.job(name="replays.mail")
def mail(number: int) -> None: ...


def discount(order):
    order["cents"] -= 50


@callboard.job(name="replays.checkout")
def checkout(count: int):
    job, order = current_job(), {"cents": 500}
    job.step("discount", discount, order)
    SEEN.append(callboard.connect().push_many(map(mail.bind, range(count)), queue="mails"))
    job.sleep("grace", 60)
    return order["cents"]


@pytest.mark.parametrize("count", [3, pytest.param(RECORDS_MAX, marks=pytest.mark.slow)])
def test_a_replay_has_the_first_runs_ids_and_data(rig, count):
    SEEN.clear()
    days = Days(rig.fresh(max_jobs=2 * RECORDS_MAX))  # a store in memory has room for no more than the mails
    job_id = days.queue.push(checkout.bind(count))
    assert (days.work(), days.work(60), days.result(job_id)) == (1, 1, 450)
    assert (len(SEEN[0]), SEEN[1] == SEEN[0], days.queue.job(job_id).warnings) == (count, True, ())


@callboard.job(name="replays.fan_out")
async def fan_out():
    SEEN.append(await asyncio.gather(*(mail.using(queue="mails").apush(number) for number in range(200))))
    await current_job().asleep("nap", 60)


@pytest.mark.store_agnostic
def test_a_jobs_async_pushes_share_their_writes_and_are_made_once(days, monkeypatch):
    writes, push = [], days.rig.store.push
    monkeypatch.setattr(shared_writes.SharedWrites, "_is_busy", lambda *_: True)
    monkeypatch.setattr(days.rig.store, "push", lambda jobs: writes.append(len(jobs)) or push(jobs))
    days.queue.push(fan_out.bind())
    assert (days.work(), days.work(60), SEEN[1]) == (1, 1, SEEN[0])
    assert sum(writes) == 201 > len(writes)
