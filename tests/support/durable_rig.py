"""Real jobs' code on a store under test: a leader and a node by hand, and a clock that the test moves."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.actors.leader import workflows
from callboard.actors.leader.admission import AdmissionControl
from callboard.backends.executors.runs.run import Runs
from callboard.backends.system import NS, boot_ns
from callboard.core.execution.outcome import QueueDefaults, outcome_of
from callboard.core.execution.run_entries import recounted
from callboard.core.execution.runs import RunEnd
from callboard.fakes.current_queue import running_jobs_of
from callboard.queue import Queue
from callboard.testing.engine import discard_event, execute

if TYPE_CHECKING:
    from storekit import Rig

    from callboard.core.records import Outcome, TakenJob

DAY_S = 86_400


class Days:
    """Nothing happens unless the test says so."""

    def __init__(self, rig: Rig, *, reports_state: bool = False) -> None:
        self.reports_state = reports_state
        self.rig = rig
        self.queue = Queue(rig.store, "memory://days", "q")
        self.session = rig.node(capacity=100)
        self.admission_control = AdmissionControl(rig.store)

    def lead(self) -> None:
        """The leader does all that it has to do now."""
        self.rig.store.promote_due(self.rig.epoch, 1_000)
        workflows.settle(self.rig.store, self.rig.epoch, 500, self.admission_control)

    def take(self) -> TakenJob | None:
        self.rig.assign(self.session)
        return next(iter(self.rig.take(self.session)), None)

    def execute(self, job: TakenJob) -> Outcome:
        """Run its code; the outcome is not reported to the store."""
        with running_jobs_of(self.queue):
            runs = Runs(discard_event, lambda *_: None, reports_state=self.reports_state)
            ending, _ = execute(runs, job, boot_ns() / NS, 60.0)
        end = RunEnd(job.token, *ending[:5], result=ending.result, state=ending.state)
        return outcome_of(end, job.held, *recounted(self.rig.store, [job]), QueueDefaults(), draw=0.0)

    def finish(self, outcome: Outcome) -> None:
        self.rig.store.finish(self.session, [outcome])

    def work(self, after_s: float = 0.0) -> int:
        """Let time pass, and run all that there is then; how many runs that took."""
        self.rig.clock.advance(after_s)
        runs = 0
        self.lead()
        while (job := self.take()) is not None:
            self.finish(self.execute(job))
            self.lead()
            runs += 1
            assert runs < 1_000, "jobs run for ever"
        return runs

    def result(self, job_id: str):
        return self.queue.result(job_id, timeout=0)
