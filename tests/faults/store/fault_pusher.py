"""A program that pushes, killed by its test at any moment and started again.

Usage: fault_pusher.py URL FOLDER JOBS SELF_KILLS [PLANT ...]. Each id whose push has returned becomes a line of
FOLDER/acknowledged.txt; what is not there is pushed (again) under the same id: singly, in lists, as batches and
from threads that share writes, by turns. While the store is down it tries again; unknown.txt and refused.txt have a
line for each try that failed.
"""

import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import faultjobs

import callboard
from callboard.core.errors import PushOutcomeUnknown, StoreUnavailable
from callboard.pushes import batches
from callboard.pushes.shared_writes import push_one

BATCH = 20
TURNS = ("pack", "singly", "batch", "shared", "singly")
PAUSE_S = 0.002
"""Between pushes, so that there is time to kill and to start again."""


def turn_of(number):
    """Return the way in which a job is pushed."""
    return TURNS[number // BATCH % len(TURNS)]


def name_of(number):
    """The id of a job."""
    if turn_of(number) == "pack":
        return f"{number // BATCH:012x}f{0:015x}{number % BATCH:04x}"
    return f"job-{number:06}"


class Pusher:
    """Pushes everything that was not acknowledged yet."""

    def __init__(self, url, folder, jobs, self_kills) -> None:
        self.queue = callboard.connect(url)
        self.folder = folder
        self.jobs = jobs
        rounds = [jobs * (number + 1) // (self_kills + 1) // BATCH // len(TURNS) for number in range(self_kills)]
        self.kill_at = {name_of((at * len(TURNS) + turn) * BATCH) for turn, at in enumerate(rounds)}
        self.acknowledged = set(self.lines("acknowledged.txt"))

    def lines(self, name):
        path = self.folder / name
        return path.read_text().split() if path.exists() else []

    def record(self, name, ids):
        """One write with O_APPEND: whole lines, or none."""
        file = os.open(self.folder / name, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        os.write(file, "".join(f"{one}\n" for one in ids).encode())
        os.close(file)

    def run(self):
        for start in range(0, self.jobs, BATCH):
            ids = [name_of(number) for number in range(start, min(start + BATCH, self.jobs))]
            ids = [one for one in ids if one not in self.acknowledged]
            if turn_of(start) == "shared":
                with ThreadPoolExecutor(BATCH) as threads:
                    list(threads.map(lambda one: self.push([one], packed=False, shared=True), ids))
                continue
            for group in [[one] for one in ids] if turn_of(start) == "singly" else [ids]:
                if group:
                    self.push(group, packed=turn_of(start) == "pack")
                    time.sleep(PAUSE_S)

    def push(self, ids, *, packed, shared=False):
        """One push; now and then this process dies before it can record the answer: an unknown outcome."""
        lost = ids[0] in self.kill_at and ids[0] in self.lines("lost.txt")
        new = self.written(ids, packed=packed and not lost, shared=shared)
        if ids[0] in self.kill_at and not lost:
            self.record("lost.txt", ids[:1])
            os.kill(os.getpid(), signal.SIGKILL)
        if new < len(ids):
            self.record("repeated.txt", ids)
        self.record("acknowledged.txt", ids)

    def written(self, ids, *, packed, shared):
        """Push by id until acknowledged, retrying while the store is down. Return the number of new jobs."""
        jobs = [self.queue.prepare(faultjobs.noop.bind(), {"id": one}) for one in ids]
        while True:
            try:
                if shared:
                    return push_one(self.queue.store, *jobs).new
                return self.as_pack(ids) if packed else self.queue.store.push(jobs).new
            except PushOutcomeUnknown as error:
                if list(error.job_ids) != ids:
                    raise
                self.record("unknown.txt", ids[:1])
                packed = False
            except StoreUnavailable:
                self.record("refused.txt", ids[:1])
            time.sleep(PAUSE_S)

    def as_pack(self, ids):
        """A push_many whose new ids are these: whoever is started after a kill must know them."""
        batches.new_batch_ids = lambda _count: ids[:1]
        assert list(self.queue.push_many([faultjobs.noop.bind() for _ in ids])) == ids
        return len(ids)


if __name__ == "__main__":
    for name in sys.argv[5:]:
        import plants

        plants.plant(name)
    Pusher(sys.argv[1], Path(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4])).run()
