"""The whole protocol under a seed: the real actors, the memory store, and many faults.

`SIM_SEEDS=1000` runs more seeds, `SIM_SEEDS=17:18` one of them, `SIM_STEPS=5000` longer; a failure prints its story.
"""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from collections import Counter
from functools import cache

import pytest

from callboard.actors.dispatcher import Dispatcher
from callboard.actors.worker import Worker
from callboard.core.limits import loaded_keys, stored_admission
from callboard.testing import simulate
from callboard.testing.simulation.locked_jobs import has_locks

STEPS = int(os.environ.get("SIM_STEPS", "2000"))
FIRST, _, END = os.environ.get("SIM_SEEDS", "100").rpartition(":")
SEEDS = range(int(FIRST or 0), int(END))
PART = 5


@cache
def happened_in(seed):
    """Count each event of a run in which every promise held."""
    return Counter(what for _, _, what, _ in simulate(seed, STEPS).world.story)


@pytest.mark.parametrize(
    "start", [pytest.param(start, marks=[pytest.mark.slow] if start > SEEDS.start else []) for start in SEEDS[::PART]]
)
def test_every_promise_holds(start):
    for seed in range(start, min(start + PART, SEEDS.stop)):
        happened_in(seed)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS[:25])
def test_every_promise_holds_when_leaders_keep_no_unused_key_in_memory(seed, monkeypatch):
    monkeypatch.setattr(loaded_keys, "UNUSED_MAX", -1_000)
    monkeypatch.setattr(stored_admission, "PRELOAD_MAX", 0)
    monkeypatch.setattr(stored_admission, "LIMITS_MAX", 1_000 * (seed % 2))
    simulate(seed, STEPS)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS[:25])
def test_every_promise_holds_with_outlier_detection_under_the_other_loads(seed, monkeypatch):
    monkeypatch.setattr("callboard.testing.simulation.node.has_outlier", lambda _seed: True)
    simulate(seed, STEPS)


@pytest.mark.slow
def test_the_faults_take_effect():
    """A run in which nothing went wrong shows nothing."""
    happened = sum(map(happened_in, (*range(15), 18, 19)), Counter())  # for stale results and ended sessions
    needed = (
        "CRASH",
        "is paused",
        "is frozen",
        "has stopped",
        "is forgotten",
        "end_session",
        "heartbeat.session_ended",
        "elector.stepped_down",
        "assign: StaleEpoch",
        "survey: StaleEpoch",
        "begin_term: TermRefused",
        "beat: SessionEnded",
        "take: SessionEnded",
        "open_session: Conflict",
        "job.stale_token",
        "may not start",
        "mark_started",
        "is in doubt",
        "goes back uncharged",
        "fire_ticks",
        "retry",
        "buries",
        "worker.abandoned",
        "worker.store_away",
        "worker.cancelling",
        "job.interrupted",
        "dispatcher.session_suspected",
        "add_steps",
        "fenced_read: StaleEpoch",
        "round",
        "ends a run",
    )
    assert [what for what in needed if not happened[what]] == []


def test_every_promise_holds_while_an_operator_acts_at_random():
    happened = happened_in(next(filter(has_locks, range(100))))
    assert any(what.startswith("orders ") for what in happened)


@pytest.mark.slow
def test_the_operator_takes_each_action():
    happened = sum(map(happened_in, filter(has_locks, range(100))), Counter())
    commands = ("SetPaused", "PauseName", "StopKey", "SetKeyLimit", "CancelJob", "RescheduleJob", "Scale", "DrainNode")
    needed = (*(f"orders {command}" for command in commands), "is confirmed", "deploys", "does not define")
    needed += ("has rescheduled", "is refused")
    assert [what for what in needed if not happened[what]] == []


@pytest.mark.slow
def test_one_seed_gives_one_trace():
    """Also in another process, whose sets of strings have another order."""
    output = [
        subprocess.run(
            [sys.executable, "-m", "callboard.testing.simulation", "--seeds", "3", "--steps", "1000", "--story"],
            env={**os.environ, "PYTHONHASHSEED": str(order)},
            capture_output=True,
            text=True,
            check=True,
        ).stdout.splitlines()[:-1]
        for order in (1, 2)
    ]
    story = simulate(3, 1000).world.story
    here = [f"{at_s:9.3f}  {who:<6} {what} {detail}".rstrip() for at_s, who, what, detail in story]
    assert output[0] == output[1] == "\n".join(here).splitlines()


def test_no_thread_is_left():
    before = set(threading.enumerate())
    simulate(1, 300)
    assert set(threading.enumerate()) <= before


@pytest.mark.parametrize(("actor", "handler"), [(Dispatcher, "check_sessions"), (Worker, "finished")])
def test_an_actor_that_raises_ends_the_run_with_the_story(actor, handler, monkeypatch):
    before = set(threading.enumerate())
    monkeypatch.setattr(actor, handler, lambda *_: 1 / 0)
    with pytest.raises(ZeroDivisionError) as raised:
        simulate(5, 300)
    assert raised.value.__notes__[0].startswith("seed 5, ")
    assert set(threading.enumerate()) <= before


def test_a_worker_may_not_wait_for_the_store_in_a_handler(monkeypatch):
    monkeypatch.setattr(Worker, "finished", lambda self, _message: self.parts.store.sessions())
    with pytest.raises(RuntimeError, match="waits where it must not"):
        simulate(5, 300)
