"""Bookings are whole or wholly undone, by their own table, while nodes are killed -9 and replaced."""

import signal
from collections import defaultdict
from contextlib import suppress
from functools import partial

import pytest
import sagajobs
from faulthistory import bit, hold
from faultkit import FULL, tell
from faultstores import KINDS
from kit import eventually

from callboard import NotFound
from callboard.core.kv.kinds import SAGA

pytestmark = [pytest.mark.faults, pytest.mark.timeout(900 if FULL else 180), pytest.mark.slow]

PROMISE = "G17"
TRIPS, WAVE = (500, 50) if FULL else (42, 14)
WHOLE = {"booked": "card", "booked after a hiccup": "card", "by invoice": "invoice"}


def replace_a_node(nodes, number):
    """In turn: kill the leader, kill another node, and deploy the leader."""
    leader = nodes.leader()
    node = next(one for one in nodes.nodes.values() if (one is leader) != (number % 3 == 1))
    if number % 3 == 2:
        node.popen.send_signal(signal.SIGTERM)
        nodes.left(node)
    else:
        nodes.kill(node)
    del nodes.nodes[node.name]
    nodes.start(f"{node.name}x")


def answer(queue, trip):
    fate = sagajobs.fate_of(trip)
    if fate == "cancelled":
        queue.cancel(f"trip:{trip}")
    elif fate != "no answer":
        with suppress(NotFound):  # it has found no room
            queue.send(f"trip:{trip}", "no" if fate == "refused" else "yes")


@pytest.mark.parametrize("kind", KINDS if FULL else ("postgresql", "redis"))
def test_each_booking_is_whole_or_wholly_undone(fleet, kind):
    nodes = fleet(kind=kind, slots=4, app="sagajobs")
    sql = partial(sagajobs.sql, path=nodes.folder / "bookings.db")
    sql("CREATE TABLE parts (trip, part, PRIMARY KEY (trip, part))")
    nodes.start_all("n1", "n2", "n3")
    queue = nodes.queue
    for number, first in enumerate(range(0, TRIPS, WAVE)):
        for trip in range(first, first + WAVE):
            queue.push((sagajobs.abook if trip % 2 else sagajobs.book).bind(trip), id=f"trip:{trip}")
        eventually(partial(sql, "SELECT 1 FROM parts WHERE trip >= ? AND part = 'room'", first), 120.0, "they run")
        replace_a_node(nodes, number)
        for trip in range(first, first + WAVE):
            answer(queue, trip)
    hold(nodes.settle(120.0), PROMISE, f"some wait for ever: {nodes.file.states()}")
    eventually(lambda: not queue.store.read_entries([], lengths_of=SAGA).lengths, 120.0, "the leader has seen each end")
    hold(nodes.settle(120.0), PROMISE, f"some compensations wait for ever: {nodes.file.states()}")
    parts = defaultdict(set)
    for trip, part in sql("SELECT * FROM parts"):
        parts[trip].add(part)
    jobs = [queue.job(f"trip:{trip}") for trip in range(TRIPS)]
    for trip, job in enumerate(jobs):
        paid = WHOLE.get(sagajobs.fate_of(trip))
        hold((job.state == "completed") == bool(paid), PROMISE, f"{job.id} is {job.state}: {job.error}")
        hold(
            parts[trip] == ({"seat", "room", paid, "ticket"} if paid else set()),
            PROMISE,
            f"{job.id} is {job.state}, and has {parts[trip]}",
        )
    records = queue.store.records([job.id for job in jobs])
    cut = sum(run.end.startswith("lose") for one in records for run in one.history)
    bit(cut > 0 or not FULL, "no kill hit a booking")
    whole = sum(map(bool, parts.values()))
    tell(
        f"{PROMISE} on {kind}: {TRIPS} bookings, {TRIPS // WAVE} nodes killed or deployed, {cut} runs lost with them: "
        f"{whole} are whole, {TRIPS - whole} wholly undone"
    )
