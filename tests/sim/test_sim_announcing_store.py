"""The simulation's store keeps a leader waiting as PostgreSQL does: both get the same calls, and answer alike."""

from __future__ import annotations

import random
from contextlib import ExitStack
from dataclasses import replace

import pytest
from dispatchkit import dispatches
from storekit import job
from storeplaces import PLACES, rigs

from callboard.core.records import Assignment, DirectDispatch, Plan
from callboard.testing.simulation.announcing_store import new_store
from callboard.testing.simulation.notifier import SimulatedNotifier
from callboard.testing.simulation.world import CALM, World


def play(rig, take_arrivals, seed):
    """Push, end and assign at random, and return what the leader learns after each act."""
    draw, store, story, running = random.Random(seed), rig.store, [], []
    session = rig.node(capacity=3)
    rules = (DirectDispatch(session, "q", "q", 3),)

    def assign(plan):
        receipt = store.assign(rig.epoch, plan, session)
        running.extend(receipt.taken)
        story.append(([one.id for one in receipt.taken], receipt.idle, receipt.still_waits))

    with dispatches(rig, session):
        take_arrivals()
        for number in range(60):
            act = draw.choice(("push", "end", "end", "round", "round"))
            ready = store.survey(rig.epoch, 100).ready.get("q", 0)
            jobs = min(ready, 3 - len(running))
            backlogged = frozenset({"q"} if ready > jobs else ())
            if act == "push":
                body = bytes(5_000)  # too large for a direct dispatch, which a push is free to leave out
                store.push([replace(job(f"{letter}{number}"), body=body) for letter in "ab"[: draw.randint(1, 2)]])
            elif act == "end" and running:
                rig.succeed(session, running.pop(0))
            elif act == "round":
                assignments = (Assignment(session, "q", "q", jobs),) if jobs else ()
                assign(Plan(assignments, dispatch_rules=rules, backlogged=backlogged))
            arrivals = take_arrivals()
            story.append((act, len(running), arrivals and "arrivals"))
            if arrivals:
                assign(Plan(dispatch_rules=rules, by_rules=100, arrivals=arrivals))
    return story


@pytest.mark.parametrize("seed", range(3))
def test_it_answers_as_postgresql_does(seed, tmp_path):
    world = World(seed, CALM)
    world.timer = lambda _process, _delay_s, notify: notify()
    notifier = SimulatedNotifier(world)
    notifier.notify = lambda topic, *more, notify=notifier.notify: topic == "leader" and notify(topic, *more)
    with ExitStack() as cleanup:
        real = rigs(PLACES["postgresql"], tmp_path, cleanup)
        cleanup.callback(real.store.listen("leader", list).close)
        expected = play(real, real.store.arrivals, seed)
        simulated = rigs(PLACES["memory"], tmp_path, cleanup)
        simulated.opened.append(new_store(notifier, 1_000, simulated.clock, announces=True))
        assert play(simulated, notifier.listen("leader", list).take_arrivals, seed) == expected
    assert "arrivals" in [step[-1] for step in expected]
