"""Streams and transactional steps, while nodes, leaders and the store are killed -9."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import islice

import psycopg
import pytest
import streamjobs
from faulthistory import bit, hold
from faultkit import FULL, tell
from faultstores import KINDS
from kit import eventually
from streamjobs import STEPS, WORDS

from callboard import StoreUnavailable

pytestmark = [pytest.mark.faults, pytest.mark.timeout(900 if FULL else 300), pytest.mark.slow]

PROMISE = "G17"
JOBS, WAVE = (200, 40) if FULL else (24, 12)


def when_back(ask):
    def once():
        with suppress(StoreUnavailable):
            return ask()

    return eventually(once, 120.0, "the store answers")


def in_waves(nodes, bind, pushed=lambda _: None):
    """Push the jobs in waves. In each a node dies, the leader every other time; in the second the store does, too."""
    queue = nodes.queue
    for wave, first in enumerate(range(0, JOBS, WAVE)):
        ids = [
            when_back(lambda number=number: queue.push(bind(number), id=f"job:{number}"))
            for number in range(first, first + WAVE)
        ]
        for job_id in ids:
            pushed(job_id)
        leader = nodes.leader()
        queue.result(ids[1], 120, step="one")
        node = leader if wave % 2 == 0 else next(one for one in nodes.nodes.values() if one is not leader)
        nodes.kill(node)
        del nodes.nodes[node.name]
        if nodes.store and wave == 1:
            nodes.store.server.kill()
            nodes.store.server.start()
        nodes.start(f"{node.name}x")
        queue.results(ids, 180)  # so that no job meets the three losses that would fail it
    records = queue.store.records([f"job:{number}" for number in range(JOBS)])
    lost = sum(run.end.startswith("lose") for one in records for run in one.history)
    bit(lost > 0 or not FULL, "no kill hit a job")
    return f"{JOBS // WAVE} nodes killed, the store {int(bool(nodes.store))} times, {lost} runs lost"


def follow(queue, job_id):
    """Read a stream, and reconnect after every seventh piece."""
    pieces = []
    while True:
        with closing(queue.stream(job_id, after=pieces[-1].id if pieces else None, timeout=200)) as reader:
            if not (more := list(islice(reader, 7))):
                return pieces
        pieces += more


@pytest.mark.parametrize("kind", KINDS if FULL else ("postgresql", "redis"))
def test_streams_arrive_whole_and_in_order(fleet, kind):
    nodes, readers = fleet(kind=kind, slots=4, app="streamjobs"), []
    nodes.start_all("n1", "n2", "n3")
    with ThreadPoolExecutor(WAVE) as pool:
        faults = in_waves(
            nodes,
            lambda number: (streamjobs.atalk if number % 2 else streamjobs.talk).bind(number),
            lambda job_id: readers.append(pool.submit(follow, nodes.queue, job_id)),
        )
    for number, reader in enumerate(readers):
        shown = []
        for piece in reader.result():
            shown = [one for one in shown if one.step != piece.step] if piece.rollback else [*shown, piece]
        whole = [*([number, step, word] for step in STEPS for word in range(WORDS)), "bye"]
        hold([piece.value for piece in shown] == whole, PROMISE, f"the reader of job {number} got {reader.result()}")
    rollbacks = sum(piece.rollback for reader in readers for piece in reader.result())
    tell(f"{PROMISE} on {kind}: {len(readers)} streams are whole, after {rollbacks} rollbacks; {faults}")


@pytest.mark.parametrize("kind", ["postgresql"])
def test_a_transactional_step_has_exactly_one_row(fleet, kind):
    nodes = fleet(kind=kind, slots=4, app="streamjobs")
    nodes.start_all("n1", "n2", "n3")
    with psycopg.connect(nodes.store.url) as db:
        db.execute("CREATE TABLE entries (id serial, number int, step text)")
    faults = in_waves(nodes, streamjobs.book.bind)
    results = nodes.queue.results([f"job:{number}" for number in range(JOBS)], 60)
    with psycopg.connect(nodes.store.url) as db:
        rows = db.execute("SELECT number, step, id FROM entries ORDER BY number, id").fetchall()
    hold(
        rows == [(number, *row) for number, ids in enumerate(results) for row in zip(STEPS, ids, strict=True)],
        PROMISE,
        f"the steps returned {results}, and wrote {rows}",
    )
    tell(f"{PROMISE} on {kind}: {len(rows)} transactional steps have one row each; {faults}")
