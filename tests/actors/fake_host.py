"""A fake executor that runs jobs on threads, so that actors are tested without worker processes."""

from __future__ import annotations

import threading
from collections import deque
from concurrent.futures import ThreadPoolExecutor

from callboard.core.definitions.job_spec import JobSpec
from callboard.core.execution.readiness import Readiness
from callboard.core.execution.runs import EndKind, RunEnd, RunningJob
from callboard.core.records import TakenJobs, TokenRange

JOBS_THREAD = "fake-job"
"""Name prefix of the threads that stand for worker processes; they start on demand."""


class FakeExecutor:
    """Runs `handler(job)` for each job; an exception of it ends the run as RAISED."""

    def __init__(self, host, pool, slots):
        self.host, self.pool, self.slots, self.timeout_s = host, pool, slots, 0.0
        self.lock = threading.Lock()
        self.backlog = deque()
        self.current = {}
        self.started = {}
        self.kept = {}
        self.held = False
        self.lease_s = 0.0
        self.generation = 0
        self.threads = ThreadPoolExecutor(64, thread_name_prefix=JOBS_THREAD)
        self.idle = threading.Condition(self.lock)

    def start(self, events):
        self.events = events

    def submit(self, assignments):
        with self.lock:
            self.backlog.extend(TakenJobs(assignments))
        self._io_loop()

    def keep_slots(self, tokens):
        """Keep none: the next job in the backlog takes a free slot."""

    def reserve_slots(self, jobs):
        """Reserve none."""

    def _io_loop(self):
        with self.lock:
            back, ready, reserved = [], [], []
            if self.held:
                back, self.backlog = [*self.backlog, *self.kept.values()], deque()
                self.kept.clear()
            while self.backlog and len(self.current) + len(self.kept) < self.slots:
                job = self.backlog.popleft()
                if job.careful:
                    self.kept[job.token] = job
                    reserved.append(job.token)
                else:
                    ready.append(self._begin(job))
            generation = self.generation
        if back:
            self.events.on_ends((), [RunEnd(job.token, EndKind.NOT_STARTED) for job in back])
        if reserved:
            self.events.on_reserved(reserved)
        self._go(ready, generation)

    def _begin(self, job):
        self.current[job.token] = job
        self.started[job.token] = self.host.clock.boot_s()
        return job

    def admit(self, tokens, refused=()):
        with self.lock:
            ready = [self._begin(self.kept.pop(token)) for token in tokens if token in self.kept]
            back = [token for token in refused if self.kept.pop(token, None) is not None]
            generation = self.generation
        self._go(ready, generation)
        if back:
            self.events.on_ends((), [RunEnd(token, EndKind.NOT_STARTED) for token in back])
            self._io_loop()

    def _go(self, ready, generation):
        for job in ready:
            self.threads.submit(self._run, job, generation)

    def _run(self, job, generation):
        completed, others = (TokenRange(job.token),), ()
        try:
            if job.name not in self.host.names:
                raise RuntimeError(RunEnd(job.token, EndKind.UNKNOWN_JOB))  # noqa: TRY301 - as a process would
            result = self.host.handler(job)
            if isinstance(result, bytes):
                completed, others = (), (RunEnd(job.token, EndKind.COMPLETED, result=result),)
        except Exception as error:  # noqa: BLE001 - whatever a job raises ends its run
            completed = ()
            others = (
                error.args[0]
                if error.args and isinstance(error.args[0], RunEnd)
                else RunEnd(job.token, EndKind.RAISED),
            )
        with self.lock:
            if generation != self.generation:
                return
            if self.current.pop(job.token, None) is not None:  # else it was cancelled, and that end was reported
                self.events.on_ends(completed, others)  # with the lock, so that no stop comes between
            self.idle.notify_all()
        self._io_loop()

    def capacity(self, ahead_s):
        return self.slots * (self.host.per_slot if ahead_s else 1)

    def readiness(self):
        return Readiness(self.slots, self.slots)

    def recall(self):
        with self.lock:
            back, self.backlog = self.backlog, deque()
        self.events.on_ends((), [RunEnd(job.token, EndKind.NOT_STARTED) for job in back])

    def withdraw(self, tokens):
        with self.lock:
            back = [job.token for job in self.backlog if job.token in tokens]
            back += [token for token in tokens if self.kept.pop(token, None) is not None]
            self.backlog = deque(job for job in self.backlog if job.token not in tokens)
        self.events.on_ends((), [RunEnd(token, EndKind.NOT_STARTED) for token in back])
        self._io_loop()

    def resize(self, slots):
        self.slots = slots
        self._io_loop()

    def set_timeout(self, timeout_s):
        self.timeout_s = timeout_s

    def set_lease(self, deadline_boot_s):
        self.lease_s = deadline_boot_s

    def cancel(self, token):
        with self.lock:
            known = self.current.pop(token, None) or self.kept.pop(token, None)
        if known is not None:
            self.events.on_ends((), (RunEnd(token, EndKind.CANCELLED),))

    def running(self):
        with self.lock:
            return tuple(
                RunningJob(job.token, job.id, job.name, 0, self.started[job.token]) for job in self.current.values()
            )

    def abandon(self):
        with self.lock:
            dropped = len(self.current) + len(self.backlog) + len(self.kept)
            self.generation += 1
            self.current.clear()
            self.backlog.clear()
            self.kept.clear()
        return dropped

    def hold(self):
        with self.lock:
            self.held = True
        self._io_loop()

    def stop(self, deadline_boot_s):
        self.hold()
        with self.lock:
            while self.current and self.idle.wait(max(0.0, deadline_boot_s - self.host.clock.boot_s())):
                pass
            self.generation += 1
            left, self.current = list(self.current), {}
            self.idle.notify_all()
        if left:
            self.events.on_ends((), [RunEnd(token, EndKind.INTERRUPTED) for token in left])
        self.threads.shutdown(wait=False)


class FakeHost:
    """Makes FakeExecutors; `handler` is what a job does."""

    def __init__(self, clock, handler, per_slot=2, names=("work",)):
        self.clock, self.handler, self.per_slot, self.names = clock, handler, per_slot, names
        self.executors = {}

    def start(self, _on_progress=None):
        return tuple(JobSpec(name, circuit_breaker=name == "mail") for name in self.names)

    def executor(self, pool, slots):
        self.executors[pool] = FakeExecutor(self, pool, slots)
        return self.executors[pool]

    def stop(self):
        pass
