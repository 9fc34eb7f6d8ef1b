"""Jobs of a serial key get the turn one at a time, in the order of their pushes, and keep it until they end."""

from __future__ import annotations

from typing import Any

import pytest
from admissionkit import limited
from serialkit import Cluster, serial
from storekit import BOOM, Rig

from callboard.actors.leader import workflows
from callboard.core.kv.values import Change
from callboard.core.limits.start_permits import take_permits
from callboard.core.limits.stored_admission import job_with_turn, read_admission
from callboard.core.records import JobState, OutcomeKind
from callboard.core.storage.permits import AGAIN_S
from callboard.core.workflows.stored_plans import read_feed

pytestmark = pytest.mark.store_agnostic


@pytest.fixture
def cluster(rig: Rig) -> Cluster:
    rig.node("leader", "other", boot_id="boot-1")
    return Cluster(rig)


def test_the_order_is_that_of_the_pushes_within_a_millisecond_whatever_ids_and_priorities(rig: Rig, cluster: Cluster):
    rig.store.push([*serial(*"zbyaq"), *serial("x", priority=9), *serial(*"cw")])
    for one in "vdut":
        rig.store.push(serial(one))
    assert cluster.drain() == " ".join("zbyaqxcwvdut")
    assert read_admission(rig.store, rig.epoch).tickets == ()
    assert cluster.leader.admission_control._admission.empty


def test_a_pause_keeps_the_turn_across_leaders_and_frees_the_limit_keys(rig: Rig, cluster: Cluster):
    rig.store.push([*serial("a", keys=("api",), tenant="t"), *serial("b"), *serial("x", key="other")])
    assert sorted(cluster.take()) == ["a", "x"]
    rig.store.push(limited("p", keys=("api",)))
    cluster.end("a", OutcomeKind.RETRY, delay_s=3.0, error=BOOM)
    assert cluster.drain() == "p"
    reason = cluster.why("b")
    assert (reason.code, "serial key k, which job a has" in reason.sentence) == ("serial", True)
    cluster.elect()
    assert cluster.take() == ""
    rig.clock.advance(3.0)
    assert cluster.drain() == "a b"


@pytest.mark.parametrize("how", ["purge", "cancel", "expire", "no news"])
def test_the_turn_goes_on_when_its_job_ends_during_a_pause(rig: Rig, cluster: Cluster, how: str):
    rig.store.push([*serial("a", tenant="t", expires_s=1.0 if how == "expire" else None), *serial("b")])
    cluster.end(cluster.take(), OutcomeKind.RETRY, delay_s=600.0, error=BOOM)
    assert cluster.take() == ""
    if how == "purge":
        rig.store.purge("q", tenant="t")
    elif how == "expire":
        rig.clock.advance(2.0)
        rig.store.promote_due(rig.epoch, 100)
    else:
        rig.store.cancel("a")
    if how == "no news":
        rig.store.apply_changes([Change(acks=[one.n for one in rig.store.read_entries([], feed_max=10).feed])])
        cluster.elect()
    assert cluster.drain() == "b"


def test_a_retried_job_joins_the_back_and_a_delayed_one_when_it_is_due(rig: Rig, cluster: Cluster):
    rig.store.push([*serial("e", delay_s=2.5), *serial("d", delay_s=2.0), *serial("a", "b")])
    cluster.end(cluster.take(), OutcomeKind.FAILED, error=BOOM)
    rig.clock.advance(1.0)
    rig.store.retry_failed("a", None)
    assert cluster.drain() == "b a"
    rig.clock.advance(2.0)
    rig.store.push(serial("f"))
    assert cluster.drain() == "d e f"


def test_the_end_of_a_purged_job_takes_no_turn_from_a_new_one_with_its_id(rig: Rig, cluster: Cluster):
    rig.store.push(serial("a"))
    rig.store.purge("q")
    rig.store.push(serial("a", "b"))
    assert workflows.advance(rig.store, rig.epoch, 1, admission=cluster.leader.admission_control).ready == 1
    assert cluster.drain() == "a b"


@pytest.mark.parametrize("odd", [{"may_wait": False}, {"priority": 1}, {"keys": ("api",)}, {"tenant": "t"}])
def test_batches_grow_and_end_before_a_job_that_cannot_follow(rig: Rig, cluster: Cluster, odd: dict[str, Any]):
    cluster.allow_batches()
    rig.store.push([*serial(*"abcdef"), *serial("g", **odd)])
    assert cluster.drain() == "a bc def g"


def test_a_follower_that_has_returned_gets_a_smaller_token_than_later_jobs(rig: Rig, cluster: Cluster):
    cluster.allow_batches()
    rig.store.push(serial(*"abcdefgh"))
    for _ in range(2):
        cluster.end(cluster.take())
    assert cluster.take() == "defg"
    cluster.end("def")
    assert take_permits(rig.store, [cluster.runs["g"]], {cluster.runs["g"].token}).refused
    cluster.end("g", OutcomeKind.SNOOZED, delay_s=AGAIN_S)
    rig.clock.advance(0.01)
    assert sorted(cluster.take()) == ["g", "h"]
    assert cluster.runs["g"].token < cluster.runs["h"].token


def test_followers_that_return_keep_their_order_across_leaders(rig: Rig, cluster: Cluster):
    cluster.allow_batches()
    rig.store.push(serial(*"abcdefgh"))
    for _ in range(2):
        cluster.end(cluster.take())
    assert cluster.take() == "defg"
    leave = take_permits(rig.store, [cluster.runs[one] for one in "defg"])
    assert (len(leave.free), [follows for *_, follows in leave.serial]) == (1, ["", "d", "e", "f"])
    assert "which job d has" in cluster.why("f").sentence
    cluster.end("d", OutcomeKind.FAILED, error=BOOM)
    assert job_with_turn(rig.store, "k") == "e"
    for one in "gfe":
        assert cluster.take() == ""
        assert take_permits(rig.store, [cluster.runs[one]], {cluster.runs[one].token}).refused
        cluster.end(one, OutcomeKind.SNOOZED, delay_s=AGAIN_S)
    cluster.elect()
    assert cluster.drain() == "e f g h"
    assert (rig.state("g"), rig.record("g").attempts) == (JobState.COMPLETED, 1)


@pytest.mark.parametrize(
    "then",
    [
        lambda cluster: cluster.end("fg"),
        lambda cluster: cluster.end("f", OutcomeKind.FAILED, error=BOOM),
        lambda cluster: cluster.rig.store.push(serial("x", key="other")),
    ],
    ids=["last", "failure", "other key"],
)
def test_the_changes_of_a_batch_wait_until_one_may_start_a_job(rig: Rig, cluster: Cluster, then):
    def run_s() -> float | None:
        return cluster.leader.admission_control.batches_run_s(read_feed(rig.store, rig.epoch, 100).feed)

    cluster.allow_batches()
    rig.store.push(serial(*"abcdefg"))
    for _ in range(2):
        cluster.end(cluster.take())
    assert cluster.take() == "defg"
    cluster.end("de")
    rig.store.push(serial("h"))
    assert run_s()
    then(cluster)
    assert run_s() is None


def test_batches_grow_although_the_wait_list_empties_between_pushes(rig: Rig, cluster: Cluster):
    cluster.allow_batches()
    rig.store.push(serial(*"abc"))
    cluster.end(cluster.take())
    assert cluster.take() == "bc"
    cluster.end("b")
    rig.store.push(serial(*"defg"))
    cluster.end("c")
    assert cluster.drain() == "defg"
