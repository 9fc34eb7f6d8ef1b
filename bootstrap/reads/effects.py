"""Dry runs of a cancel and of a retry: the further jobs that they would run."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from callboard.core.durable.children import DEPTH_MAX
from callboard.core.durable.dependents import read_children
from callboard.core.durable.sagas import stored_compensations
from callboard.core.errors import CodecError
from callboard.core.kv.kinds import SAGA
from callboard.core.kv.store import entries_by_id
from callboard.core.storage.ids import flow_of
from callboard.core.storage.job_states import in_parts
from callboard.core.workflows.plan import At
from callboard.core.workflows.progress import plan_of
from callboard.core.workflows.rerun import after_retries, reported
from callboard.core.workflows.stored_plans import read_flows
from callboard.reads.steps import compensation_names

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from callboard.core.ports import JobStore

_SAGAS_MAX: Final = 100
"""The number of jobs whose compensations are read. Each takes a few calls of the store."""


def compensations_of_cancel(store: JobStore, job_ids: Sequence[str]) -> tuple[Counter[str], bool]:
    """Count by job name the compensations that a cancel would run, also those of children and workflow steps.

    The second value is False if there may be more, since some are unreadable or were not read.
    """
    steps = [
        job_id
        for part in in_parts(job_ids)
        for row in read_flows(store, part)
        for job_id in plan_of(row).job_ids(row.flow, At.OPEN)
    ]
    names, is_whole, seen, reached = Counter[str](), True, set[str](), [*job_ids, *steps]
    for _ in range(DEPTH_MAX):
        sagas, reached = [one for one in entries_by_id(store, SAGA, reached) if one not in seen], []
        for saga in sagas:
            if len(seen) >= _SAGAS_MAX:
                return names, False
            seen.add(saga)
            try:
                names.update(job.name for job in reversed(stored_compensations(store, saga)))
                children = read_children(store, saga)
            except CodecError:  # without the payload key
                is_whole = False
            else:
                reached += [job for one in children if one.dependent.is_cancelled_by_owner for job in one.started]
    return names, is_whole


def steps_repeated_by_retry(store: JobStore, job_ids: Collection[str]) -> list[str]:
    """Return the workflow steps that have completed jobs, and would run again after a retry of these failed jobs."""
    wanted, names = set(job_ids), dict[str, None]()
    for part in in_parts(sorted({flow_of(job_id) for job_id in wanted})):
        for row in read_flows(store, part):
            plan = plan_of(row)
            failed = reported(plan)
            for step, positions in failed:
                for position in positions:
                    if row.flow in wanted or step.job_id(row.flow, position) in wanted:
                        step.jobs[position] = At.OPEN
            after_retries(plan, failed)
            repeated = [step.name for step in plan.steps if step.rerun and step.count(At.DONE)]
            labels = compensation_names(store, row.flow) if repeated else {}
            names |= dict.fromkeys(labels.get(name, name) for name in repeated)
    return list(names)
