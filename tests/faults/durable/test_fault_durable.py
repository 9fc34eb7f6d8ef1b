"""Jobs that sleep and wait, while nodes, leaders and the store are killed -9, and events come twice, early and late."""

import heapq
import threading
import time
from collections import Counter, defaultdict
from contextlib import suppress

import durablejobs
import pytest
from faulthistory import bit, hold
from faultkit import FULL, boot_s, tell
from faultstores import KINDS
from kit import eventually

from callboard import NotFound, StoreUnavailable

pytestmark = [pytest.mark.faults, pytest.mark.timeout(900 if FULL else 180), pytest.mark.slow]

PROMISE = "G17"
JOBS, KILLS, RESTARTS = (1_000, 12, 2) if FULL else (40, 2, 1)
SLOTS = 4
WAVE = 40
"""Jobs that are pushed together, once the sender has caught up: else all its events would come too late."""


def lines_of(folder):
    path = folder / "steps.txt"
    text = path.read_text() if path.exists() else ""
    return [line.split(" ") for line in text[: text.rfind("\n") + 1].splitlines()]


class Sender(threading.Thread):
    """Sends each event twice, with two values: early, once the job waits, at the very deadline, or not at all."""

    def __init__(self, nodes) -> None:
        super().__init__(name="sender")
        self.nodes, self.ids, self.stop = nodes, [], threading.Event()
        self.counted = defaultdict(set)
        """By job and event: the values of which `send` said that they count."""
        self.due, self.read, self.late = [], 0, 0

        self.at_deadline = Counter()
        """Of events that were sent within a tenth of a second of their deadline: whether they counted."""
        self.deadlines_s = {}

    def run(self):
        while not self.stop.wait(0.005):
            self.follow()
            if self.due and self.due[0][0] <= boot_s():
                while self.due and self.due[0][0] <= boot_s() and not self.stop.is_set():
                    self.send(*heapq.heappop(self.due)[1:])
            elif len(self.ids) < JOBS and len(self.ids) - len(self.deadlines_s) < WAVE // 2:
                self.push()

    def push(self):
        ids = [f"order:{number}" for number in range(len(self.ids), len(self.ids) + WAVE)]
        with suppress(StoreUnavailable):  # then they are pushed again, under their ids
            self.nodes.queue.push_many([durablejobs.order.bind() for _ in ids], ids=ids)
            for number, job_id in enumerate(ids):
                for name in ("payment",) * (number % 2) + ("approval",) * (number % 5 == 0):
                    self.plan(job_id, name, 0.0)
            self.ids += ids

    def plan(self, job_id, name, at_s):
        for value, later_s in (("one", 0.0), ("other", self.nodes.chance.choice((0.0, 0.05, 1.0)))):
            heapq.heappush(self.due, (at_s + later_s, job_id, name, value))

    def follow(self):
        lines, chance = lines_of(self.nodes.folder), self.nodes.chance
        for job_id, step, _, at_s, _ in lines[self.read :]:
            if step == "begun":
                self.plan(job_id, "payment", float(at_s) + durablejobs.NAP_S + chance.uniform(-0.1, 0.5))
            elif step == "waits":
                self.deadlines_s[job_id] = float(at_s) + durablejobs.DEADLINE_S
                if (
                    after_s := chance.choice((0.0, 1.0, durablejobs.DEADLINE_S, durablejobs.DEADLINE_S, None))
                ) is not None:
                    self.plan(job_id, "approval", float(at_s) + after_s + chance.uniform(-0.03, 0.05))
        self.read = len(lines)

    def send(self, job_id, name, value):
        close = name == "approval" and abs(boot_s() - self.deadlines_s.get(job_id, 0.0)) < 0.1
        try:
            counts = self.nodes.queue.send(job_id, name, value)
            self.at_deadline[counts] += close
            if counts:
                self.counted[job_id, name].add(value)
        except StoreUnavailable:
            heapq.heappush(self.due, (boot_s() + 0.2, job_id, name, value))
        except NotFound:
            self.late += 1


def spoil(nodes):
    """After each part of the work a node dies, the leader every other time; now and then the store, too."""
    for number in range(KILLS):
        due = JOBS * len(durablejobs.STEPS) * (number + 1) // (KILLS + 2)
        eventually(lambda due=due: len(lines_of(nodes.folder)) >= due, 180.0, "a part of the work is done")
        leader = nodes.leader()
        node = leader if number % 2 == 0 else next(one for one in nodes.nodes.values() if one is not leader)
        nodes.kill(node)
        del nodes.nodes[node.name]
        nodes.start(f"{node.name}x")
        if nodes.store and number % (KILLS // RESTARTS) == 1:
            nodes.store.server.kill()
            nodes.store.server.start()


def repeats_of(lines, ids):
    """Each step was done; one that was done again was the last thing that its job's run did. How many those are."""
    by_job = defaultdict(list)
    for job_id, step, *_ in lines:
        by_job[job_id].append(durablejobs.STEPS.index(step))
    for job_id in ids:
        done = by_job[job_id]
        hold(done == sorted(done) and len(set(done)) == len(durablejobs.STEPS), PROMISE, f"{job_id} did {done}")
    return len(lines) - len(ids) * len(durablejobs.STEPS)


@pytest.mark.commit("sqlite")
@pytest.mark.parametrize("kind", KINDS if FULL else ("sqlite", "redis"))
def test_jobs_that_sleep_and_wait_end_once_whoever_dies(fleet, kind):
    nodes = fleet(kind=kind, slots=SLOTS, app="durablejobs")
    nodes.start_all("n1", "n2", "n3")
    started_s = time.monotonic()
    sender = Sender(nodes)
    sender.start()
    try:
        spoil(nodes)
        eventually(lambda: len(sender.ids) == JOBS, 300.0, "all are pushed")
        hold(nodes.settle(300.0 if FULL else 60.0), PROMISE, f"some wait for ever: {nodes.file.states()}")
    finally:
        sender.stop.set()
        sender.join()
    ids, lines = sender.ids, lines_of(nodes.folder)
    recorded = defaultdict(set)
    for job_id, step, _, _, what in lines:
        recorded[job_id, step].add(what)
    results = dict(zip(ids, nodes.queue.results(ids, timeout=0), strict=True))
    for job_id, (paid, approved) in results.items():
        went_on = [recorded[job_id, step] for step in ("paid", "approved", "ended")]
        hold(went_on == [{paid}, {approved}, {f"{paid},{approved}"}], PROMISE, f"{job_id} went on with {went_on}")
        for name, value in (("payment", paid), ("approval", approved)):
            counted = sender.counted[job_id, name]
            hold(counted <= {value}, PROMISE, f"{job_id} went on with {value}, and its senders heard that {counted} do")
    # The known window: a step is done, and its process dies or loses its session before the store has that.
    again, most = repeats_of(lines, ids), (KILLS + 3 * RESTARTS) * SLOTS
    hold(again <= most, PROMISE, f"{again} steps were done again; {most} can have been under way at the deaths")
    missed = sum(approved == "nobody" for _, approved in results.values())
    bit(0 < missed < JOBS, f"{missed} deadlines were first")
    tell(
        f"{PROMISE} on {kind}: {JOBS} jobs with three sleeps and two events, {KILLS} nodes killed, the store "
        f"{RESTARTS if nodes.store else 0} times: each ended once, {missed} at their deadline; {again} steps were "
        f"done again; of events at the very deadline {sender.at_deadline[True]} counted, {sender.at_deadline[False]} "
        f"did not; {sender.late} came after the end; {time.monotonic() - started_s:.0f} s"
    )
