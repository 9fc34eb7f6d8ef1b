"""Operators' overrides reach running pools, and an invalid one does no harm."""

from __future__ import annotations

import pytest
from kit import eventually

from callboard.core.execution.runs import SLOTS_MAX
from callboard.core.execution.slots import DESIRED
from callboard.core.kv.values import Change, Put
from callboard.core.messages import Adjust, Crash, DesiredChanged
from callboard.core.records import Desired, QueueShare


@pytest.mark.parametrize(("ordered", "holds"), [(9, 9), (0, 0), (10**6, SLOTS_MAX), (-5, 0)])
def test_an_override_holds_within_the_bounds_of_a_pool(ordered, holds, bench):
    node = bench.node()
    node.events.wait("heartbeat.session_opened")
    bench.store.set_desired(Desired("default", "*", ordered))
    (scaled,) = node.events.wait("worker.scaled")
    assert scaled["slots"] == holds
    assert node.parts.host.executors["default"].slots == holds
    assert not node.events.named("supervisor.actor_died")


def test_a_pool_of_several_queues_obeys_the_newest_override_for_any_of_them(bench):
    node = bench.node(queue="emails,default")
    node.events.wait("heartbeat.session_opened")
    for count, order in enumerate(
        (Desired("emails", "*", 9), Desired("default", "*", 5), Desired("emails", "n1", 7), Desired("default", "*", 6)),
        1,
    ):
        bench.store.set_desired(order)
        assert node.events.wait("worker.scaled", count)[-1]["slots"] == order.slots


def test_unreadable_overrides_are_reported_once_and_others_apply(bench):
    bench.store.apply_changes([Change([Put(DESIRED, "n1", b"\xc1")])])
    node = bench.node()
    node.events.wait("heartbeat.order_unreadable")
    bench.store.set_desired(Desired("default", "*", 9))
    assert node.events.wait("worker.scaled")[0]["slots"] == 9
    (event,) = node.events.named("heartbeat.order_unreadable")
    assert "'n1' can't be read" in event["error"]


def test_owner_settings_outlive_the_actor_and_overrides_of_other_queues(bench):
    node = bench.node()
    node.events.wait("heartbeat.session_opened")
    node.tell("worker:default", Adjust(slots=7, timeout_s=1.5))
    node.events.wait("worker.timeout_set")
    before = node.parts.host.executors["default"]
    node.tell("worker:default", Crash())
    node.events.wait("supervisor.restarted")
    executor = eventually(
        lambda: before is not (now := node.parts.host.executors["default"]) and now.timeout_s and now,
        10.0,
        "its successor has begun",
    )
    assert (executor.slots, executor.timeout_s) == (7, 1.5)
    node.tell("worker:default", DesiredChanged((Desired("emails", "*", 4),)))
    node.tell("worker:default", Adjust(timeout_s=2.0))
    node.events.wait("worker.timeout_set", 2)
    assert executor.slots == 7


def test_a_pool_changes_its_queues_in_place(bench):
    node = bench.node()
    node.events.wait("heartbeat.session_opened")
    node.tell("worker:default", Adjust(queues=()))
    eventually(lambda: not bench.store.sessions()[0].pools[0].report.queues, 10.0, "it serves nothing")
    bench.push(1, "old")
    bench.push(1, "new", queue="mail")
    node.tell("worker:default", Adjust(queues=(QueueShare("mail"),)))
    bench.wait_completed(1)
    assert [job.id for job in bench.runs] == ["new0"]
    assert not node.events.named("dispatcher.worker_away")
