"""Invariants of workflows, checked after each store operation that changed one of their jobs.

They are derived from the guarantees, and use only the pushed and added steps and the jobs' states, never the leader's
plan.
"""

# pyright: reportPrivateUsage=false
# The checks inspect the memory store's rows.
from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, NamedTuple

from callboard.core.records import JobState
from callboard.core.storage.ids import flow_of, is_member, step_of
from callboard.core.workflows.stored_plans import RESULT

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from callboard.backends.store.memory import MemoryStore
    from callboard.core.workflows.plan import StepPlan

    from .snapshots import RowSnapshot

S = JobState
OVER = frozenset({S.COMPLETED, S.FAILED, S.CANCELLED})


class StepSpec(NamedTuple):
    """A step as its user wrote it."""

    after: set[str]
    always: bool
    ids: tuple[str, ...]


class FlowChecks:
    """The checker of one store's workflows."""

    def __init__(self, store: MemoryStore, rows: Mapping[str, RowSnapshot], need: Callable[..., None]) -> None:
        """Take the current `rows` of all jobs, and `need`, which asserts a condition with a message."""
        self._store, self._rows, self._need = store, rows, need
        self.offered: dict[str, dict[str, StepSpec]] = {}
        self.flows: dict[str, dict[str, StepSpec]] = {}
        self._changed: list[tuple[str, RowSnapshot | None, RowSnapshot]] = []
        self._begun: set[str] = set()
        self._cancelled: dict[str, int] = {}  # cancelled workflows, with the number of their change feed entry

    # Observations

    def offer(self, flow: str, steps: Sequence[StepPlan]) -> None:
        """Record a workflow that a producer is about to push."""
        self.offered[flow] = {step.name: _spec_of(flow, step) for step in steps}

    def added(self, by: str, steps: Sequence[StepPlan]) -> None:
        """Record steps that a running job has added.

        Its dependents wait for them, too. Existing names are unchanged.
        """
        flow = flow_of(by)
        mine = self.flows[flow]
        new = {step.name: _spec_of(flow, step) for step in steps if step.name not in mine}
        name = step_of(by)[0].partition("~")[2]
        for step in mine.values():
            if name in step.after:
                step.after.update(new)
        mine.update(new)

    def changed(self, job_id: str, old: RowSnapshot | None, new: RowSnapshot) -> None:
        """Record that an operation has changed a job."""
        if is_member(job_id) or job_id in self.offered:
            self._changed.append((job_id, old, new))

    # Invariants

    def after_operation(self) -> None:
        """Check all changes of a finished operation."""
        if not self._changed:
            return
        changed, self._changed = self._changed, []
        for job_id, old, _ in changed:
            if old is None and not is_member(job_id):
                self._pushed(job_id)
        begun: dict[tuple[str, str], list[str]] = defaultdict(list)
        for job_id, old, new in changed:
            flow = flow_of(job_id)
            self._need(flow in self.flows, "{} exists, and its workflow was never pushed", job_id)
            if not is_member(job_id):
                self._ended(flow, new.state)
            elif old is not None and old.state in OVER and new.state is S.WAITING:
                self._check_rerun(flow, job_id, old.state, limited=new.limited)
            elif old is not None and old.state is S.WAITING and new.state is not S.CANCELLED:
                begun[flow, step_of(job_id)[0].partition("~")[2]].append(job_id)
        for (flow, name), ids in begun.items():
            self._begins(flow, name, ids)

    def _pushed(self, flow: str) -> None:
        self.flows[flow] = steps = self.offered[flow]
        missing = [job_id for step in steps.values() for job_id in step.ids if job_id not in self._rows]
        self._need(not missing, "{} was pushed without {}", flow, missing)

    def _check_rerun(self, flow: str, job_id: str, was: JobState, *, limited: bool) -> None:
        """Check that a finished job waits again only for its keys after a retry, or at or after an `always` step."""
        steps = self.flows[flow]
        names = {step_of(job_id)[0].partition("~")[2]}
        while more := {one for name in names for one in steps[name].after} - names:
            names |= more
        has_always = any(steps[name].always for name in names)
        self._need(has_always or (limited and was is S.FAILED), "{} is done once more, behind no always step", job_id)
        self._begun.discard(job_id)

    def _begins(self, flow: str, name: str, ids: list[str]) -> None:
        """Check that these jobs may stop waiting."""
        steps = self.flows[flow]
        need, step = self._need, steps[name]
        for job_id in ids:  # a job with limit keys is admitted for each attempt
            need(job_id not in self._begun or self._rows[job_id].limited, "{} begins twice", job_id)
        # which may have waited for its keys
        first = self._begun.isdisjoint(step.ids) and not self._rows[ids[0]].limited
        self._begun.update(ids)
        known = flow in self._cancelled and self._cancelled[flow] not in self._store._table.feed
        need(step.always or not known, "{} begins, and {} is cancelled", ids, flow)
        if step.always:
            open_ = [one for before in self._all_before(steps, name) for one in self._open(steps, before)]
            need(not first or not open_, "{} begins while {} may still run", ids, open_)
        else:
            early = [one for before in step.after for one in self._undone(steps, before)]
            need(not early, "{} begins before {} are done", ids, early)
        kept = self._store._table.entries.of_kind(RESULT)
        lost = [
            one
            for before in step.after
            for one in steps[before].ids
            if self._state(one) is S.COMPLETED and (one not in kept or kept[one].data != one.encode())
        ]
        need(not lost, "{} begins without what {} returned", ids, lost)

    def _ended(self, flow: str, state: JobState) -> None:
        """Check a new state of the workflow's root job."""
        steps = self.flows[flow]
        states = [self._state(one) for step in steps.values() for one in step.ids]
        if state is S.CANCELLED:
            numbers = (
                n for n, change in self._store._table.feed.items() if (change.job_id, change.state) == (flow, state)
            )
            self._cancelled.update((flow, n) for n in numbers)
        elif state is S.COMPLETED:
            self._need(set(states) <= {S.COMPLETED}, "{} is completed, but its jobs are {}", flow, states)
        elif state is S.FAILED:
            self._need(S.FAILED in states or S.CANCELLED in states, "{} failed, but none of its jobs", flow)
            left = [one for name in steps for one in self._open(steps, name)]
            self._need(not left, "{} failed while {} may still run", flow, left)

    # At the end

    def unsettled(self) -> Iterator[str]:
        """Yield a description of each workflow that has not reached a consistent final state."""
        for flow, steps in self.flows.items():
            states = {self._state(one) for step in steps.values() for one in step.ids}
            root = self._state(flow)
            left = [one for name in steps for one in self._open(steps, name)]
            if left:
                yield f"{flow} is {root.name}, and {left} never ended"
            elif root is S.CANCELLED:
                if S.WAITING in states:
                    yield f"{flow} is cancelled, and some of it waits"
            elif root is not (S.COMPLETED if states <= {S.COMPLETED} else S.FAILED):
                yield f"{flow} is {root.name}, and its jobs are {sorted(states)}"

    # States

    def _state(self, job_id: str) -> JobState:
        return self._rows[job_id].state

    def _undone(self, steps: dict[str, StepSpec], name: str) -> list[str]:
        """Return the jobs that block a step's dependents. A step without jobs is done when its dependencies are."""
        step = steps[name]
        if not step.ids:
            return [one for before in step.after for one in self._undone(steps, before)]
        return [one for one in step.ids if self._state(one) is not S.COMPLETED]

    def _open(self, steps: dict[str, StepSpec], name: str) -> list[str]:
        """Return a step's unfinished jobs, except those that wait for something that failed."""
        step = steps[name]
        if not step.ids:
            return [one for before in step.after for one in self._open(steps, before)]
        live = [one for one in step.ids if self._state(one) not in OVER]
        if live and not step.always and any(self._failed(steps, before) for before in step.after):
            live = [one for one in live if self._state(one) is not S.WAITING]
        return live

    def _all_before(self, steps: dict[str, StepSpec], name: str) -> set[str]:
        """Return a step's dependencies and, recursively, the dependencies of those that were cancelled."""
        after = steps[name].after
        cancelled = [one for one in after if S.CANCELLED in map(self._state, steps[one].ids)]
        return after.union(*(self._all_before(steps, one) for one in cancelled))

    def _failed(self, steps: dict[str, StepSpec], name: str) -> bool:
        """Return True if a step can't complete in the current state."""
        step = steps[name]
        states = {self._state(one) for one in step.ids}
        if not states.isdisjoint({S.FAILED, S.CANCELLED}):
            return True
        blocked = not step.always and any(self._failed(steps, before) for before in step.after)
        return blocked and (not states or S.WAITING in states)


def _spec_of(flow: str, step: StepPlan) -> StepSpec:
    ids = tuple(step.job_id(flow, position) for position in range(len(step.jobs)))
    return StepSpec(set(step.after), step.always, ids)
