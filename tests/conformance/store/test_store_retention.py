"""Retention as a setting: for the store and per queue, with `result_ttl`, and for entity state."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from durable_rig import Days
from storekit import BOOM, Rig, ids

import callboard
from callboard.actors.leader.pruner import Pruner
from callboard.core.config import NodeConfig
from callboard.core.durable import state
from callboard.core.durable.state_expiry import STATE_AGE
from callboard.core.errors import QueueFull, StaleEpoch, StoreUnavailable
from callboard.core.kv.kinds import STATE
from callboard.core.kv.values import Change, InList, Put
from callboard.core.leader.stored_retention import RETENTION, read_settings, set_rule
from callboard.core.leader.unused_queues import drop_if_unused, drop_unused
from callboard.core.limits.stored_admission import put_ticket
from callboard.core.monitoring.store_health import read_health
from callboard.core.records import JobState, OutcomeKind, QueueLimits, Ticket
from callboard.core.storage.prune_scan import PruneScan
from callboard.core.storage.retention import RetentionRule, stored_ttl_s
from callboard.reads.retention import deletions

DAY_S = 86_400


class Leader:
    """A rig's pruner."""

    def __init__(self, rig: Rig) -> None:
        self.rig, self.events = rig, []
        self.pruner = Pruner(
            SimpleNamespace(
                store=rig.store,
                clock=rig.clock,
                config=NodeConfig("n", ()),
                emit=lambda _, event, **fields: self.events.append((event, fields)),
            )
        )

    def set(self, queue: str | None = None, key: str | None = None, **values: float) -> None:
        set_rule(self.rig.store, queue, key, RetentionRule(**values))

    def prune(self, after_s: float, of: JobState = JobState.CANCELLED) -> str:
        """Prune until nothing is due, and return the ids that are left."""
        self.rig.clock.advance(after_s)
        assert any(self.pruner.prune(self.rig.epoch) > 0.1 for _ in range(20))
        return "".join(sorted(ids(self.rig.store.jobs(of, None, 100))))

    def cancel(self, queue: str, names: str) -> None:
        for name in names:
            self.rig.push(name, queue=queue)
            self.rig.store.cancel(name)
            self.rig.clock.advance(0.01)

    def run(self, name: str, kind: OutcomeKind = OutcomeKind.COMPLETED, **options: object) -> None:
        session = self.rig.node(name)
        self.rig.push(name, **options)
        self.rig.succeed(session, self.rig.run_one(session), kind, error=BOOM)
        self.rig.clock.advance(0.01)

    def entries(self, kind: str) -> list[str]:
        return sorted(one.id for one in self.rig.store.read_entries([InList(kind)]).entries[0])


@pytest.fixture
def leader(rig: Rig) -> Leader:
    return Leader(rig)


def test_queue_age_may_be_longer_or_shorter_than_the_stores(leader: Leader):
    leader.set(completed_s=100)
    leader.set("long", completed_s=7 * DAY_S)
    leader.set("short", completed_s=10)
    for queue, names in (("long", "a"), ("q", "b"), ("short", "c"), ("long", "d")):
        leader.cancel(queue, names)
    assert [leader.prune(after_s) for after_s in (5, 10, 100, 6 * DAY_S, DAY_S)] == ["abcd", "abd", "ad", "ad", ""]


def test_queue_with_a_rule_is_counted_apart(leader: Leader):
    leader.cancel("own", "abcd")
    leader.cancel("q", "ef")
    leader.cancel("other", "g")
    leader.set(completed_max=2, completed_min_age_s=1)
    leader.set("own", completed_max=3)
    assert leader.prune(2) == "bcdfg"
    leader.cancel("own", "h")
    assert leader.prune(2) == "cdfgh"
    leader.rig.store.prune_finished()
    leader.cancel("own", "ijk")
    assert leader.prune(2) == "ijk", "jobs that an operator removed no longer count"
    leader.cancel("own", "l")
    assert leader.prune(400) == "jkl"


def test_failed_jobs_and_ids_follow_the_setting(leader: Leader):
    leader.set(ids_s=DAY_S)
    leader.set("q", failed_s=50, failed_max=2)
    for name in "abc":
        leader.run(name, OutcomeKind.FAILED)
    assert [leader.prune(after_s, JobState.FAILED) for after_s in (1, 60, 3_600)] == ["bc", "", ""]
    assert leader.rig.push("a").new == 0
    leader.prune(DAY_S)
    assert leader.rig.push("a").new == 1


def test_own_result_ttl_outlasts_age_and_number(leader: Leader):
    leader.set(completed_s=60, completed_max=1, completed_min_age_s=1)
    for name, ttl_s in (("a", 7 * DAY_S), ("b", 3_600), ("c", None), ("d", 100)):
        leader.run(name, result_ttl_s=stored_ttl_s(ttl_s))
    assert [leader.prune(after_s, JobState.COMPLETED) for after_s in (2, 100, 3_600, 6 * DAY_S, DAY_S)] == [
        "abd",
        "ab",
        "a",
        "a",
        "",
    ]


def test_unreadable_rule_retains_its_queue(leader: Leader):
    leader.rig.store.apply_changes([Change([Put(RETENTION, "queue:own", b"\x05")])])
    leader.cancel("own", "a")
    leader.cancel("q", "b")
    assert leader.prune(2 * DAY_S) == "a"
    assert [fields["kind"] for event, fields in leader.events if event == "dispatcher.store_warning"] == ["pruning"]


def test_state_expires_unless_it_changes_or_a_job_has_its_turn(leader: Leader):
    store = leader.rig.store

    def save(*keys: str) -> None:
        store.apply_changes([Change([Put(STATE, key, b"\x80", position=len(key)) for key in keys])])

    save("account:1", "cart:busy", "cart:changed", "cart:forgotten", *(f"cart:{n}" for n in range(35)))
    leader.rig.push("sleeper")
    store.apply_changes([Change([put_ticket(Ticket("sleeper", "cart:busy", 1))])])
    leader.set(key="cart:*", state_s=100)
    leader.prune(0)
    leader.prune(60)
    assert len(leader.entries(STATE)) == 39
    save("cart:changed")
    state.forget(store, "cart:forgotten")
    leader.prune(60)
    assert leader.entries(STATE) == ["account:1", "cart:busy", "cart:changed"]
    assert sum(fields["states"] for event, fields in leader.events if event == "dispatcher.pruned") == 35
    assert len(leader.entries(STATE_AGE)) == 2
    leader.set(key="cart:*")
    leader.prune(DAY_S)
    assert (len(leader.entries(STATE)), leader.entries(STATE_AGE)) == (3, [])


def test_lag_is_reported_until_pruning_catches_up(leader: Leader, monkeypatch):
    def fail(*_: object) -> None:
        raise StoreUnavailable("it took too long")

    rig = leader.rig
    with monkeypatch.context() as patch:
        patch.setattr(rig.store, "prune", fail)
        for _ in range(4):
            with pytest.raises(StoreUnavailable):
                leader.prune(200)
    assert [(one.kind, one.value) for one in read_health(rig.store).warnings()] == [("pruning", 600)]
    assert [event for event, _ in leader.events] == ["dispatcher.store_warning"]
    Leader(rig).prune(1)
    assert read_health(rig.store).lag_s == 0


@pytest.mark.commit("postgresql")
def test_queue_without_job_node_or_setting_leaves_the_counts(leader: Leader):
    store = leader.rig.store
    leader.rig.node()
    for name, queue in zip("abcde", ("q", "retired", "purged", "paused", "used"), strict=True):
        leader.cancel(queue, name)
    store.set_paused("paused", paused=True)
    leader.rig.push("f", queue="waiting")
    assert not any(store.drop_queue(queue) for queue in ("purged", "waiting", "unknown"))
    leader.prune(2 * DAY_S)
    assert drop_if_unused(store, "purged")
    assert not store.drop_queue("paused")
    leader.cancel("used", "g")
    leader.prune(20 * DAY_S)
    assert "retired" in [one.queue for one in store.counts()]
    leader.prune(11 * DAY_S)
    assert [one.queue for one in store.counts()] == ["paused", "q", "used", "waiting"]
    leader.rig.push("h", queue="retired")
    assert [(one.ready, one.cancelled) for one in store.counts() if one.queue == "retired"] == [(1, 0)]


def test_full_queue_names_failed_workflows_only_if_steps_wait(rig: Rig):
    rig.push("a")
    rig.store.set_limits("q", QueueLimits(2))
    with pytest.raises(QueueFull) as refusal:
        rig.push("b", "c")
    assert "workflow" not in str(refusal.value)
    rig.push("flow~step", waits=True)
    with pytest.raises(QueueFull, match="failed workflows"):
        rig.push("b")


@callboard.job(name="retention.broken", tags=["customer"])
def broken() -> None:
    raise callboard.PermanentError("no such file")


def test_plan_steps_and_tags_of_a_failed_workflow_follow_the_setting(rig: Rig):
    durable, leader = Days(rig), Leader(rig)
    leader.set(completed_s=20, failed_s=20)
    durable.queue.push(callboard.chain(broken.bind(), [broken.bind(), broken.bind()]))
    durable.work()
    assert (rig.counts().delayed, len(leader.entries("plan")), len(leader.entries("tagged"))) == (2, 1, 1)
    leader.prune(21)
    durable.work()
    assert (rig.counts().delayed, leader.entries("plan")) == (0, [])
    leader.prune(45)
    assert leader.entries("tagged") == []


def test_preview_counts_what_a_shorter_retention_then_deletes(rig):
    leader = Leader(rig)
    leader.set("kept", completed_s=DAY_S)
    leader.set(key="cart:*", state_s=30)
    leader.cancel("q", "ab")
    leader.cancel("kept", "c")
    rig.clock.advance(120)
    leader.cancel("q", "d")
    old = read_settings(rig.store)
    assert list(deletions(rig.store, old, old.with_rule(None, None, RetentionRule(60, state_s=DAY_S)))) == [
        "completed and cancelled jobs of queues without a rule older than 1m: 2 now",
        "entity states that are unchanged for 1d",
    ]
    assert list(deletions(rig.store, old, old.with_rule("q", None, RetentionRule(2 * DAY_S, 1)))) == [
        "completed and cancelled jobs of q beyond the newest 1, of 3 now"
    ]
    leader.set(completed_s=60)
    assert leader.prune(1) == "cd"


@callboard.job(name="retention.empty")
def empty() -> None:
    pass


def test_pruning_names_the_workflows_whose_plans_may_go(rig: Rig):
    durable, leader = Days(rig), Leader(rig)
    leader.set(completed_s=20)
    for name in ("old", "new"):
        durable.queue.push(callboard.chain(empty.bind(), empty.bind()), id=name, result_ttl=1)
        durable.work()
        rig.clock.advance(11)
    scan = PruneScan()
    scan.settings = read_settings(rig.store)
    rig.store.prune(rig.epoch, 100, scan)
    assert [row.id for row in scan.finished.chosen if row.is_workflow] == ["old"]
    assert rig.state("new") is JobState.COMPLETED


def test_result_ttl_retains_only_a_completed_job(leader: Leader):
    leader.set(completed_s=60, failed_s=60)
    leader.run("a", result_ttl_s=stored_ttl_s(DAY_S))
    leader.run("b", OutcomeKind.FAILED, result_ttl_s=stored_ttl_s(DAY_S))
    assert (leader.prune(61, JobState.COMPLETED), leader.prune(0, JobState.FAILED)) == ("a", "")


def test_deposed_leader_prunes_nothing(leader: Leader):
    rig, epoch = leader.rig, leader.rig.epoch
    leader.cancel("q", "a")
    rig.clock.advance(2 * DAY_S)
    rig.depose()
    with pytest.raises(StaleEpoch):
        rig.store.prune(epoch, 100)
    assert rig.state("a") is JobState.CANCELLED


def test_pruning_passes_retained_jobs_that_ended_in_the_same_millisecond(leader: Leader):
    rig, scan = leader.rig, PruneScan()
    leader.set("kept", completed_s=7 * DAY_S)
    for name, queue in zip("abcde", ("kept", "kept", "kept", "q", "kept"), strict=True):
        rig.push(name, queue=queue)
        rig.store.cancel(name)
    rig.clock.advance(2 * DAY_S)
    scan.settings = read_settings(rig.store)
    for _ in range(6):
        rig.store.prune(rig.epoch, 1, scan)
    assert sorted(ids(rig.store.jobs(JobState.CANCELLED, None, 9))) == list("abce")


def test_jobs_that_are_pruned_while_a_queue_is_counted_do_not_count(leader: Leader, monkeypatch):
    monkeypatch.setattr("callboard.backends.store.redis.prune._SCAN_MAX", 2)
    leader.set("own", completed_s=10, completed_max=3, completed_min_age_s=1)
    leader.set("other", completed_max=1, completed_min_age_s=1)
    leader.cancel("own", "abc")
    leader.rig.clock.advance(20)
    leader.cancel("own", "def")
    leader.cancel("other", "gh")
    assert leader.prune(2) == "defh"


def test_queue_with_as_many_completed_as_cancelled_jobs_is_in_use(leader: Leader):
    def use(completed, cancelled):
        leader.run(completed)
        leader.cancel("q", cancelled)
        store.close_session(store.sessions()[0].session)
        assert not store.drop_queue("q")
        store.prune_finished()
        return drop_unused(store, leader.rig.epoch)

    store = leader.rig.store
    use("a", "b")
    leader.rig.clock.advance(40 * DAY_S)
    assert use("c", "d") == []
