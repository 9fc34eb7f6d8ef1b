"""Each message is taken once and in its sender's order, while nodes and the leader are killed -9."""

import threading
from concurrent.futures import ThreadPoolExecutor

import inboxjobs
import pytest
from faulthistory import bit, hold
from faultkit import FULL, tell
from kit import eventually

from callboard.core.kv.kinds import INBOX

pytestmark = [pytest.mark.faults, pytest.mark.timeout(900 if FULL else 180), pytest.mark.slow]

PROMISE = "G17"
SENDERS, INBOXES = 8, 20
EACH, WAVES = (500, 5) if FULL else (32, 2)


def address_of(queue, number):
    if number % 4 < 2:
        return queue.push((inboxjobs.own, inboxjobs.async_own)[number % 2].bind(EACH))
    return inboxjobs.endless.bind(number, EACH) if number % 2 else inboxjobs.batch.bind(number)


@pytest.mark.parametrize("kind", ["postgresql", "redis"])
def test_each_message_is_taken_once_in_its_senders_order(fleet, kind):
    nodes = fleet(kind=kind, slots=4, app="inboxjobs")
    nodes.start_all("n1", "n2", "n3")
    queue, half_sent = nodes.queue, threading.Semaphore(0)
    addresses = [address_of(queue, number) for number in range(INBOXES)]

    def send(sender, wave):
        for value in (one for one in wave if one % SENDERS == sender):
            if value == wave[len(wave) // 2]:
                half_sent.release()
            for to in addresses:
                queue.post(to, value)

    def is_done():
        for job in queue.failed.list():  # quarantined by three kills
            hold(job.name.endswith("own"), PROMISE, f"a reader has failed: {job}")
            queue.failed.retry(job.id)
        inbox_ids = queue.store.read_entries([], lengths_of=INBOX).lengths
        return all(inbox_id in addresses and queue.job(inbox_id).state == "completed" for inbox_id in inbox_ids)

    with ThreadPoolExecutor(SENDERS) as threads:
        for number in range(WAVES):
            leader, wave = nodes.leader(), range(number * EACH // WAVES, (number + 1) * EACH // WAVES)
            sent = threads.map(send, range(SENDERS), [wave] * SENDERS)
            assert half_sent.acquire(timeout=120), list(sent)
            nodes.kill(node := next(one for one in nodes.nodes.values() if (one is leader) != number % 2))
            del nodes.nodes[node.name]
            nodes.start(f"{node.name}x")
            list(sent)
    eventually(is_done, 600.0 if FULL else 120.0, "each inbox is empty")
    for number, to in enumerate(addresses):
        taken = queue.result(to, 0) if isinstance(to, str) else queue.state(f"inbox:{number}")["taken"]
        by_sender = [sorted(values, key=lambda value: value % SENDERS) for values in (taken, range(EACH))]
        hold(by_sender[0] == by_sender[1], PROMISE, f"inbox {number} gave {taken}")
    lost = sum(run.end.startswith("lose") for job in queue.store.jobs(None, None, 1_000) for run in job.history)
    bit(lost > 0 or not FULL, "no kill hit a reader")
    tell(
        f"{PROMISE} on {kind}: {EACH * INBOXES:,} messages from {SENDERS} senders to {INBOXES} inboxes, {WAVES} nodes "
        f"killed, {lost} runs lost with them: each was taken once, in its sender's order"
    )
