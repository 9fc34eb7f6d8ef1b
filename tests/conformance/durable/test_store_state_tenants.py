"""A state stays with its tenant when the arguments of two tenants make one serial key, whoever pushes the jobs.

The serial key is `{shop}=={topic}`. So the shop `a==b` with the topic `1`, and the shop `a` with the topic `b==1`,
both get the key `a==b==1`. A tenant who chooses a topic could so reach for another's state.

`Days` is a cluster that the test drives by hand: `work()` runs the leader and the jobs until nothing is left to do.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from durable_rig import Days

import callboard
from callboard.core.durable import state

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = pytest.mark.ci


def append(entry: str) -> list[str]:
    history = callboard.current_job().state.setdefault("history", [])
    history.append(entry)
    return history


@callboard.job(name="state_tenants.chat", tenant="{shop}", serial="{shop}=={topic}")
def chat(shop: str, topic: str = "1") -> list[str]:
    return append(f"{shop} {topic}")


@callboard.job(name="state_tenants.message", serial="{shop}=={topic}")
async def message(shop: str, topic: str) -> list[str]:
    return append(f"{shop} {topic}")


def run(cluster: Days, job, **options):
    job_id = cluster.queue.push(job, **options)
    cluster.work()
    return cluster.result(job_id)


@pytest.mark.commit("sealed")
@pytest.mark.parametrize("job", [chat, message], ids=["sync", "async"])
def test_job_fails_instead_of_getting_another_tenants_state(rig: Rig, job) -> None:
    cluster = Days(rig)
    run(cluster, chat.bind("a==b"))
    run(cluster, message.bind("a==b", "1"))  # a job without a tenant leaves the state with its owner
    # So does a change of the payload key, which writes each state anew.
    state.reseal(rig.store, *state.all_states(rig.store))
    with pytest.raises(callboard.JobFailed, match="belongs to another tenant"):
        run(cluster, job.bind("a", "b==1"), tenant="a")
    assert run(cluster, chat.bind("a==b")) == ["a==b 1"] * 3, "the failed job has added nothing"
    state.forget(rig.store, "a==b==1")  # which frees the key for the other tenant
    assert run(cluster, job.bind("a", "b==1"), tenant="a") == ["a b==1"]


def test_tenants_share_a_state_whose_key_has_the_same_arguments(rig: Rig) -> None:
    cluster = Days(rig)
    assert [len(run(cluster, message.bind("a", "b"), tenant=tenant)) for tenant in "abc"] == [1, 2, 3]
