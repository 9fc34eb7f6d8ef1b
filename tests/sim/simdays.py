"""Plays the plans of `make day` on the simulation's nodes, in virtual time. No fault is injected.

The simulation's own checks read every row after each operation, which thousands of jobs can't afford. Here the day's
oracle judges instead, by what the jobs note. With an odd seed the leader waits as on PostgreSQL.
"""

from __future__ import annotations

from functools import partial

from day_plan import CRON, NEVER, UNDEPLOYED
from day_runs import Note

from callboard.backends.executors.pools.pending_jobs import _precedes
from callboard.core.config import PoolConfig
from callboard.core.execution.prefetch import Expectations
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.records import Desired, ErrorRecord, KeyLimit, NewJob, QueueShare, TakenJobs
from callboard.core.storage.key_spec import KeySpec, Tenant, merge_costs, pack_key_spec
from callboard.testing.simulation import executor, node
from callboard.testing.simulation.announcing_store import new_store
from callboard.testing.simulation.lease import Lease
from callboard.testing.simulation.machine import Machine
from callboard.testing.simulation.notifier import SimulatedNotifier
from callboard.testing.simulation.world import CALM, Server, Sleep, World

_SETTLE_S = 5.0
_DEADLINE_S = 60.0


def can_play(plan):
    """Return whether a plan has only what the simulation's jobs can do: no cron, sleeps or children."""
    return all(job.name != CRON and job.between in {None, "retry"} for job in plan.jobs)


class _LanWorld(World):
    """A world in which a store call takes about 2 ms."""

    def _latency(self):
        return self.random.uniform(0.0005, 0.0015)


class _NoChecks:
    """Takes the reports of nodes, and ignores them."""

    def __init__(self, store):
        self.store, self.lives = store, {}
        self.outage = self.provider = self

    def __getattr__(self, _name):
        return lambda *_: None


class _Executor(executor.SimulatedExecutor):
    """Prefetches by recent durations, and lets jobs with keys pass later ones, as the real executors do."""

    def __init__(self, *args):
        super().__init__(*args)
        self._expectations = Expectations()

    def submit(self, ranges):
        super().submit(ranges)
        for job in TakenJobs(ranges):
            later = [other.token for other in self._backlog.values() if job.limited and _precedes(job, other)]
            if later:
                just_before = min(later)._replace(seq=min(later).seq - 0.5)
                self._order[job.token] = min(just_before, self._order.get(job.token, job.token))

    def capacity(self, ahead_s):
        if self._holding or not self._slots:
            return 0
        return self._slots + self._expectations.room(self._slots, self._slots, ahead_s)

    def _run(self, job):
        started_s = self._world.now
        yield from super()._run(job)
        self._expectations.add(job.name, 1, self._world.now - started_s)


class SimulatedDay:
    def __init__(self, plan, seed, monkeypatch):
        self._plan, self.notes, self._ended = plan, [], set()
        self.world = world = _LanWorld(seed, CALM)
        notifier = SimulatedNotifier(world)
        self._store = new_store(notifier, 100_000, world, announces=seed % 2 == 1)
        world.execute = lambda _caller, call: call.operation()
        checks, server, lease = _NoChecks(self._store), Server("store"), Lease(world, notifier)
        self._nodes = {}
        for number, planned in enumerate(plan.nodes):
            machine = Machine(number)
            self._nodes[planned] = node.Node(world, planned.name, lambda _life, own=machine: own, server, lease, checks)
            self._nodes[planned].pool = PoolConfig(tuple(map(QueueShare, planned.queues)), planned.events[0].slots)
        monkeypatch.setattr(executor, "SimulatedExecutor", _Executor)
        monkeypatch.setattr(executor.code, "run", self._run_job)
        monkeypatch.setattr(node, "BATCHES", (2_000,))
        monkeypatch.setattr(node, "GRACE_S", _DEADLINE_S)

    def play(self):
        """Return the notes, and when the day ended."""
        world = self.world
        for key, limit in self._plan.limits.items():
            set_key_limit(self._store, key, KeyLimit(limit.running, limit.rate, limit.per_s))
        for event in self._plan.events:
            is_first_node = event.kind == "join" and not event.at_s
            world.after(0.0 if is_first_node else _SETTLE_S + event.at_s, partial(self._do, event))
        needed = {(job.number, len(job.durations_s) - 1) for job in self._plan.jobs if job.must_complete}
        last_s = max(event.at_s for event in self._plan.events)
        try:
            world.run_until(lambda: self._now_s() > last_s and self._ended >= needed, _SETTLE_S + _DEADLINE_S)
        finally:
            world.threads.close()
        return self.notes, self._now_s()

    def _now_s(self):
        return self.world.now - _SETTLE_S

    def _do(self, event):
        match event.kind:
            case "push":
                self._store.push([_new_job(job) for job in event.jobs])
            case "join":
                self._nodes[event.node].start()
            case "scale":
                self._store.set_desired(Desired(event.node.queues[0], event.node.name, event.slots))
            case "stop":
                self._nodes[event.node].stop()
            case "kill":
                self._nodes[event.node].crash("kill -9")
            case "pause" | "resume":
                self._store.set_paused("default", paused=event.kind == "pause")

    def _run_job(self, on_node, taken, is_alive):
        job, part = self._plan.jobs[int(taken.id)], taken.attempt - 1
        if job.name == UNDEPLOYED:
            return RunEnd(taken.token, EndKind.UNKNOWN_JOB)
        self.notes.append(Note("start", job.number, part, self._now_s(), on_node.name))
        yield Sleep(job.durations_s[part])
        if not is_alive():
            return None
        self.notes.append(Note("end", job.number, part, self._now_s(), on_node.name))
        self._ended.add((job.number, part))
        if part + 1 < len(job.durations_s):
            return RunEnd(taken.token, EndKind.RAISED, ErrorRecord("OSError", "planned"), retry_after_s=job.gap_s)
        return RunEnd(taken.token, EndKind.COMPLETED)


def _new_job(job):
    spec = KeySpec(
        job.queue,
        tuple(sorted(job.costs)),
        job.tenant and Tenant(job.tenant),
        job.priority,
        may_wait=not job.at_most_once,
        serial=job.serial or "",
        costs=merge_costs(job.costs.items()),
    )
    return NewJob(
        str(job.number),
        job.name,
        job.queue,
        b"",
        priority=job.priority,
        at_most_once=job.at_most_once,
        delay_s=job.delay_s,
        expires_s=None if job.expires_s == NEVER else job.expires_s,
        gate=pack_key_spec(spec) if job.limit or job.tenant or job.serial else None,
    )
