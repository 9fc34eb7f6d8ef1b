"""With `on_failure="hold"`, a failed job keeps its serial key's turn until it is retried, cancelled or forgotten."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from serialkit import Cluster, serial
from storekit import BOOM, Rig

from callboard.actors.admin.commands import execute
from callboard.actors.leader.pruner import Pruner
from callboard.core.config import NodeConfig
from callboard.core.leader.stored_retention import set_rule
from callboard.core.limits import held_keys
from callboard.core.limits.start_permits import take_permits
from callboard.core.limits.stored_admission import PRELOAD_MAX, read_admission
from callboard.core.messages import CancelJob, ForgetFailed
from callboard.core.monitoring.store_health import read_health
from callboard.core.records import CancelResult, JobState, OutcomeKind
from callboard.core.storage.permits import AGAIN_S
from callboard.core.storage.retention import RetentionRule

pytestmark = pytest.mark.store_agnostic

RELEASES = {
    "retry": (lambda store: store.retry_failed("a", None), "a b c"),
    "retry all": (lambda store: store.retry_all_failed(), "a b c"),
    "cancel": (lambda store: execute(store, CancelJob("a")), "b c"),
    "forget": (lambda store: execute(store, ForgetFailed(("a",))), "b c"),
    "forget all": (lambda store: execute(store, ForgetFailed(None)), "b c"),
}


@pytest.fixture
def cluster(rig: Rig) -> Cluster:
    rig.node("leader", "other", boot_id="boot-1")
    return Cluster(rig)


def fail(cluster: Cluster, expected: str = "a") -> None:
    assert cluster.take() == expected
    cluster.end(expected, OutcomeKind.FAILED, error=BOOM)


def warnings(rig: Rig) -> list[tuple[int, str]]:
    return [(one.value, one.text) for one in read_health(rig.store).warnings() if one.kind == "held_key"]


def is_clean(rig: Rig) -> bool:
    return not (read_admission(rig.store, rig.epoch).tickets or held_keys.all_holders(rig.store) or warnings(rig))


@pytest.mark.parametrize("when", ["later", "under a new leader", "before the leader knows"])
@pytest.mark.parametrize("how", RELEASES)
def test_later_jobs_wait_for_the_decision(rig: Rig, cluster: Cluster, how: str, when: str):
    release, order = RELEASES[how]
    rig.store.push(serial(*"abc", holds=True))
    fail(cluster)
    if when != "before the leader knows":
        rig.store.push(serial("x", key="other"))
        assert cluster.drain() == "x"
        rig.clock.advance(120)  # a sweep finds nothing to release
        assert cluster.take() == cluster.take() == ""
    if when == "under a new leader":
        cluster.elect()
        assert cluster.take() == ""
    release(rig.store)
    assert (cluster.drain(), is_clean(rig)) == (order, True)


def test_a_hold_without_later_jobs_waits_for_them_and_ends_without_them(rig: Rig, cluster: Cluster):
    rig.store.push(serial("a", holds=True))
    fail(cluster)
    assert cluster.take() == ""
    rig.store.push(serial("b"))
    assert cluster.take() == ""
    rig.store.cancel("b")
    assert execute(rig.store, CancelJob("a")).count == CancelResult.CANCELLED
    assert (cluster.take(), is_clean(rig), rig.record("a").state) == ("", True, JobState.FAILED)
    assert execute(rig.store, CancelJob("a")).count == CancelResult.TOO_LATE


def test_a_retry_that_fails_holds_again_even_after_a_cancel(rig: Rig, cluster: Cluster):
    rig.store.push(serial(*"ab", holds=True))
    fail(cluster)
    rig.store.retry_failed("a", None)
    fail(cluster)
    assert cluster.take() == ""
    execute(rig.store, CancelJob("a"))
    assert cluster.drain() == "b"
    rig.store.retry_failed("a", None)
    rig.store.push(serial("c"))
    fail(cluster)
    assert (cluster.take(), len(warnings(rig))) == ("", 1)


@pytest.mark.parametrize("has_turn", [False, True])
def test_a_cancelled_retry_holds_nothing(rig: Rig, cluster: Cluster, *, has_turn: bool):
    rig.store.push(serial(*"ab", holds=True))
    fail(cluster)
    assert cluster.take() == ""
    rig.store.retry_failed("a", None)
    if has_turn:
        cluster.end(cluster.take(), OutcomeKind.RETRY, delay_s=600.0, error=BOOM)
        assert cluster.take() == ""
    execute(rig.store, CancelJob("a"))
    assert (cluster.drain(), is_clean(rig)) == ("b", True)


def test_a_job_that_expires_between_attempts_holds_its_key(rig: Rig, cluster: Cluster):
    rig.store.push([*serial("a", holds=True, expires_s=5.0, may_wait=False), *serial("b")])
    cluster.end(cluster.take(), OutcomeKind.RETRY, delay_s=600.0, error=BOOM)
    assert cluster.take() == ""
    rig.clock.advance(6.0)
    assert (cluster.take(), cluster.take(), rig.record("a").state) == ("", "", JobState.FAILED)


def test_followers_of_a_failed_job_wait_behind_its_retry(rig: Rig, cluster: Cluster):
    cluster.allow_batches()
    rig.store.push(serial(*"abcd", holds=True))
    cluster.end(cluster.take())
    assert cluster.take() == "bc"
    cluster.end("b", OutcomeKind.FAILED, error=BOOM)
    assert take_permits(rig.store, [cluster.runs["c"]], {cluster.runs["c"].token}).refused
    cluster.end("c", OutcomeKind.SNOOZED, delay_s=AGAIN_S)
    rig.clock.advance(0.01)
    assert cluster.take() == ""
    rig.store.retry_failed("b", None)
    assert cluster.drain().replace(" ", "") == "bcd"


def test_a_new_job_with_a_forgotten_holders_id_joins_the_back(rig: Rig, cluster: Cluster):
    rig.store.push(serial(*"ab", holds=True))
    fail(cluster)
    assert cluster.take() == ""
    rig.clock.advance(1.0)
    execute(rig.store, ForgetFailed(("a",)))
    rig.store.push(serial("a", holds=True))
    assert (cluster.drain(), is_clean(rig)) == ("b a", True)


def test_more_keys_are_held_than_a_leader_loads(rig: Rig, cluster: Cluster):
    keys = [f"k{number}" for number in range(3 * PRELOAD_MAX)]
    rig.store.push([job for key in keys for job in serial(f"{key}a", f"{key}b", key=key, holds=True)])
    while cluster.take():
        cluster.end(list(cluster.runs), OutcomeKind.FAILED, error=BOOM)
        cluster.runs.clear()
    cluster.elect()
    assert (cluster.take(), warnings(rig)[0][0]) == ("", len(keys))
    rig.store.retry_failed("k7a", None)
    execute(rig.store, CancelJob("k50a"))
    assert (cluster.take() and sorted(cluster.runs), warnings(rig)[0][0]) == (["k50b", "k7a"], len(keys) - 2)


def test_why_and_the_health_name_the_hold(rig: Rig, cluster: Cluster):
    rig.store.push(serial(*"ab", holds=True))
    fail(cluster)
    assert cluster.take() == ""
    remedy = "`callboard failed retry a` runs it again first, and `callboard cancel a` goes on without it"
    assert cluster.why("b")[:2] == ("serial", f"it waits for serial key k, which the failed job a holds: {remedy}")
    assert "and holds the later jobs of serial key k" in cluster.why("a").sentence
    assert warnings(rig) == [(1, f"serial key k is held by the failed job a, so its later jobs wait: {remedy}")]
    rig.store.retry_failed("a", None)
    assert not warnings(rig)


def test_retention_spares_a_holder(rig: Rig, cluster: Cluster):
    rig.store.push([*serial("a", holds=True), *serial("x", key="other")])
    cluster.end(cluster.take(), OutcomeKind.FAILED, error=BOOM)
    assert cluster.take() == ""
    set_rule(rig.store, None, None, RetentionRule(failed_s=60))
    parts = SimpleNamespace(store=rig.store, clock=rig.clock, config=NodeConfig("n", ()), emit=lambda *_, **__: None)
    pruner = Pruner(parts)
    rig.clock.advance(601)
    for _ in range(3):
        pruner.prune(rig.epoch)
    assert rig.store.job_states(["a", "x"]) == {"a": JobState.FAILED}
