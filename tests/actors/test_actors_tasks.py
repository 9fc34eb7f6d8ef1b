"""The list of the leader's periodic tasks."""

import math
from types import SimpleNamespace

import pytest

from callboard.actors.dispatcher import Dispatcher
from callboard.actors.leader.pruner import Pruner
from callboard.actors.leader.tasks import TASKS
from callboard.actors.scheduler import Scheduler
from callboard.core.messages import MinuteDue
from callboard.core.records import Epoch


@pytest.mark.parametrize("owner", [Dispatcher, Pruner, Scheduler])
def test_the_list_has_exactly_the_public_methods_that_return_a_delay(owner):
    methods = [
        name
        for name, method in vars(owner).items()
        if not name.startswith("_")
        and method is not Pruner.prune
        and getattr(method, "__annotations__", {}).get("return") == "float"
    ]
    listed = [task for (name, _), tasks in TASKS.items() if name == owner.__name__ for task in tasks]
    assert sorted(listed) == sorted(methods)


@pytest.mark.parametrize(
    ("epoch", "delays_s", "timers_s"),
    [(Epoch(1, "boot"), [7.0, 3.0, math.inf], [3.0]), (Epoch(1, "boot"), [math.inf], []), (None, [3.0], [])],
)
def test_a_leader_sets_a_timer_for_the_task_that_is_due_first(monkeypatch, epoch, delays_s, timers_s):
    found = []
    monkeypatch.setitem(TASKS, ("Dispatcher", MinuteDue), ("task",) * len(delays_s))
    leader = SimpleNamespace(_epoch=epoch, task=iter(delays_s).__next__, later=lambda delay_s, _: found.append(delay_s))
    Dispatcher.timer_due(leader, MinuteDue())
    assert found == timers_s
