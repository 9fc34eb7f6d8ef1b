"""A push that the pushing job itself would drop raises, unless it is of the same job and without a delay."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from durable_rig import Days

import callboard

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = pytest.mark.ci


SHARED = callboard.Unique("plan", shared=True)


@callboard.job(name="own.month")
def month() -> None: ...


def push_by_client(_queue) -> str:
    with callboard.Client() as client:
        return client.push(renew.bind(""), unique="plan", delay=60)


REFUSED = {
    "many": lambda queue: queue.push_many([renew.bind("")], unique="plan", delay=60),
    "one": lambda queue: queue.later(60, renew.bind(""), unique="plan"),
    "async": lambda queue: asyncio.run(queue.alater(60, renew.bind(""), unique="plan")),
    "step": lambda queue: callboard.current_job().step("next", lambda: queue.later(60, renew.bind(""), unique="plan")),
    "child": lambda _: callboard.current_job().run("next", renew.bind("one"), max_attempts=1),
    "client": push_by_client,
    "id": lambda queue: queue.later(60, renew.bind(""), id=callboard.current_job().job_id),
    "shared": lambda queue: queue.push(month.bind(), unique=SHARED),
    "shared by a workflow": lambda queue: queue.push(callboard.chain(month.bind()), unique=SHARED),
}
ALLOWED = {
    "": lambda _: None,
    "no delay": lambda queue: queue.push(renew.bind(""), unique="plan"),
    "own id": lambda queue: queue.push(renew.bind(""), id=callboard.current_job().job_id),
    "another job": lambda queue: queue.later(60, month.bind(), unique="plan"),
    "another key": lambda queue: queue.push_many([renew.bind("")] * 2, unique="other", delay=60),
}


@callboard.job(name="own.renew", max_attempts=1)
def renew(how: str) -> None:
    (REFUSED | ALLOWED)[how](callboard.connect())


@pytest.mark.commit("sealed")
@pytest.mark.parametrize("how", REFUSED)
def test_later_or_other_work_under_the_jobs_own_key_raises(rig: Rig, how: str):
    cluster = Days(rig)
    job_id = cluster.queue.push(renew.bind(how), unique=SHARED if "shared" in how else "plan")
    cluster.work()
    with pytest.raises(callboard.JobFailed, match=r"is held by (this job itself|job .*, which this job is a part of)"):
        cluster.result(job_id)


@pytest.mark.parametrize("how", ALLOWED)
def test_other_pushes_of_a_unique_job_work(rig: Rig, how: str):
    cluster = Days(rig)
    job_id = cluster.queue.push(renew.bind(how), unique="plan")
    cluster.work()
    cluster.result(job_id)
    assert not cluster.queue.job(job_id).warnings


def test_a_key_that_is_held_until_the_start_is_free_for_the_next_job(rig: Rig):
    cluster = Days(rig)
    job_id = cluster.queue.push(renew.bind("one"), unique=callboard.Unique("plan", until="started"))
    cluster.work()
    cluster.result(job_id)
    assert rig.store.counts([cluster.queue.name])[0].delayed == 1
