"""A job whose push is dropped as a duplicate of the job itself is warned, or fails if it is strict."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from durable_rig import Days

import callboard

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = pytest.mark.ci


@callboard.job(name="own.month")
def month() -> None: ...


def push_by_client(_queue) -> str:
    with callboard.Client() as client:
        return client.push(month.bind(), unique="plan")


PUSHES = {
    "many": lambda queue: queue.push_many([month.bind()], unique="plan"),
    "one": lambda queue: queue.push(month.bind(), unique="plan"),
    "async": lambda queue: asyncio.run(queue.apush(month.bind(), unique="plan")),
    "step": lambda queue: callboard.current_job().step("next", lambda: queue.push(month.bind(), unique="plan")),
    "workflow": lambda queue: queue.push(callboard.chain(month.bind()), unique="plan"),
    "child": lambda _: callboard.current_job().run("next", renew.bind("one")),
    "client": push_by_client,
    "id": lambda queue: queue.push(month.bind(), id=callboard.current_job().job_id),
    "another key": lambda queue: queue.push_many([month.bind()] * 2, unique="other"),
}


@callboard.job(name="own.renew")
def renew(how: str) -> None:
    PUSHES[how](callboard.connect())


@callboard.job(name="own.strict", strict=True)
def strict_renew() -> None:
    PUSHES["step"](callboard.connect())


@pytest.mark.commit("sealed")
@pytest.mark.parametrize("how", PUSHES)
def test_push_under_the_jobs_own_key_warns(rig: Rig, how: str):
    cluster = Days(rig)
    job_id = cluster.queue.push(renew.bind(how), unique="plan")
    cluster.work()
    cluster.result(job_id)
    codes = [warning.code for job in cluster.queue.jobs() for warning in job.warnings]
    assert codes == ([] if how == "another key" else ["push_dropped"])


def test_push_under_its_own_key_fails_a_strict_job_unless_the_key_is_released(rig: Rig):
    cluster = Days(rig)
    held = cluster.queue.push(strict_renew.bind(), unique="plan")
    cluster.work()
    with pytest.raises(callboard.JobFailed, match="unique key is held by this job itself"):
        cluster.result(held)
    cluster.queue.push(strict_renew.bind(), unique=callboard.Unique("plan", until="started"))
    assert cluster.work() == 2
