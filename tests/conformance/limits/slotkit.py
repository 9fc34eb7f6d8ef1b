"""A leader that admits and assigns jobs to the slots of one node, step by step."""

from __future__ import annotations

from typing import TYPE_CHECKING

from admissionkit import Leader
from storekit import job

from callboard.actors.leader import workflows
from callboard.core.leader.assignment import Credits
from callboard.core.leader.placement import place
from callboard.core.limits.holder_checks import CHECK_MS
from callboard.core.records import JobState, OutcomeKind, PoolReport, QueueShare
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec

if TYPE_CHECKING:
    from storekit import Rig


class Cluster(Leader):
    """A leader and one node, which starts whatever it is assigned. A job's id names it."""

    def __init__(self, rig: Rig, **slots: int) -> None:
        """Give the node a pool for each keyword: the names of its queues, joined by `_`."""
        super().__init__(rig)
        self.session = rig.node(known=("app.work",))
        self.running, self.started, self._credits = {}, [], Credits()
        self.scale(**slots)

    def scale(self, *, prefetch=0, **slots):
        pools = [
            PoolReport(name, tuple(map(QueueShare, name.split("_"))), count, count + prefetch)
            for name, count in slots.items()
        ]
        self._queues = [share.queue for pool in pools for share in pool.queues]
        self.rig.store.report(self.session, pools)

    def push(self, name, jobs=1, *, queue="q", key=None, tenant=None, serial="", priority=0, **options):
        spec = KeySpec(queue, tuple(key.split()) if key else (), tenant and Tenant(tenant), priority, serial=serial)
        gate = pack_key_spec(spec) if key or tenant or serial else None
        self.rig.clock.advance(0.01)
        self.rig.store.push([job(f"{name}{n}", queue, priority=priority, gate=gate, **options) for n in range(jobs)])
        self.round()

    def round(self):
        """Admit and assign, as the Dispatcher does."""
        goes_on = True
        while goes_on:
            done = workflows.advance(self.rig.store, self.rig.epoch, 500, admission=self.admission_control)
            goes_on = done.goes_on
            if done.ready or not goes_on:
                self._assign()

    def _assign(self):
        store = self.rig.store
        survey = store.survey(self.rig.epoch, 100)
        plan, self._credits = place(survey, self.admission_control.constraints(survey), self._credits, max_batch=100)
        self.admission_control.placed(store.assign(self.rig.epoch, plan).placed)
        for taken in store.take(self.session, self._queues):
            self.running[taken.id] = taken
            self.started.append(taken.id)

    def wait(self, checks=2):
        """Let time pass, with a round at each check of the admitted jobs."""
        for _ in range(checks):
            self.rig.clock.advance(CHECK_MS / 1000)
            self.round()

    def end(self, *job_ids, kind=OutcomeKind.COMPLETED, **more):
        for job_id in job_ids:
            assert not self.rig.finish(self.session, self.running.pop(job_id), kind, **more).stale
        self.round()

    def run(self, jobs, *, slowly=False):
        """End the oldest running job so many times, and return the first letters of those that start."""
        before = len(self.started)
        for _ in range(jobs):
            self.rig.clock.advance(0.01)
            self.wait(2 if slowly else 0)
            self.end(next(iter(self.running)))
        return "".join(job_id[0] for job_id in self.started[before:])

    def ready(self):
        return sorted(one.id for one in self.rig.store.jobs(JobState.READY, None, 1_000))
