"""A running job's handle to its workflow, for adding steps dynamically."""

from __future__ import annotations

from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.locks import new_lock
from callboard.core import tags
from callboard.core.body import read_body
from callboard.core.durable.children import check_keys_of_ancestors
from callboard.core.errors import (
    CodecError,
    Conflict,
    InvalidArgument,
    NotFound,
    StaleToken,
    StoreUnavailable,
    usage_failure,
)
from callboard.core.records import RESULT_TTL_S
from callboard.core.storage.ids import MEMBER, flow_of, step_of
from callboard.core.storage.job_states import in_parts
from callboard.core.storage.key_spec import as_stored, limit_option
from callboard.core.workflows.additions import (
    DIGEST_BYTES,
    check_extension,
    check_room,
    digests_in,
    digests_of,
    extension_name,
    not_yet_added,
)
from callboard.core.workflows.plan import FlowPlan, StepPlan
from callboard.core.workflows.progress import first_plan, pack_addition, plan_of
from callboard.core.workflows.reused_ids import remove_earlier_jobs
from callboard.core.workflows.stored_plans import add_steps, read_flow
from callboard.workflows import Workflow

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Iterable, Sequence

    from callboard.backends.executors.ports import Additions
    from callboard.core.context import JobContext
    from callboard.core.definitions.definition import BoundJob
    from callboard.core.job import Job
    from callboard.core.ports import JobStore
    from callboard.core.records import NewJob

_SINGLE: Final = b"\0"
"""The marker stored for an added step that is not a list of jobs."""


class RunningWorkflow:
    """The workflow of the current job: `callboard.current_job().workflow`.

    Attributes:
        id: The workflow's id.
    """

    def __init__(self, store: JobStore, context: JobContext, additions: Additions) -> None:
        self.id = flow_of(context.job_id)
        self._store = store
        self._context = context
        self._additions = additions
        self._own_step = step_of(context.job_id)[0].partition(MEMBER)[2]
        self._lock = new_lock()
        self._before: dict[str, Counter[bytes]] = {}  # digests of the jobs that only earlier attempts have added
        self._singles: set[str] = set()
        self._added = Workflow()
        self._is_outcome_unknown = False  # the store was unavailable during an addition
        self._new_steps: list[StepPlan] = []  # added here, perhaps not yet seen by the leader

    def add(
        self, name: str, jobs: Job | BoundJob | Workflow | Iterable[Job | BoundJob | Workflow], **options: Any
    ) -> None:
        """Add jobs that start now. Steps that depend on the current job's step wait for these too.

        A list can extend a step that has a list, as long as no step that depends on it can have started. The new
        results follow the existing ones. A retry may repeat the call: only new jobs are added.

        Args:
            name: The step's name.
            jobs: As for `Workflow.add`. They may depend on steps that this run added earlier. They then start once
                those are done and so is the current job's step, which could add more.
            **options: As for `Workflow.add`.

        Raises:
            InvalidArgument: As for `Workflow.add`, or it is too late or too early to extend this step.
            PermanentError: The name was already used in this run, and not both times with a list.
            StaleToken: The job has been reassigned.
        """
        with self._lock:
            flow = self._added.following(name).add(name, jobs, **options)
            _, *new = flow.jobs(self.id, self._context.queue, self._inherited_options)
            new = [replace(job, delay_s=0.0, waits=True, result_ttl_s=job.result_ttl_s or RESULT_TTL_S) for job in new]
            steps = flow.plan(waits=True)
            own = {step.name for step in steps}
            steps = [
                step if own.issuperset(step.after) else replace(step, after=(*step.after, self._own_step))
                for step in steps
            ]
            if own == {name} and steps[0].many:
                self._add_list(name, steps[0], new)
            elif steps:
                self._add_single(name, steps, new)
            self._added = flow

    @cached_property
    def _body(self) -> bytes:
        """The body of the workflow's root job, or empty if that is gone."""
        job = self._additions.with_retries(lambda: self._store.job(self.id))
        return b"" if job is None else job.body

    @cached_property
    def _inherited_options(self) -> dict[str, Any]:
        """The options of the workflow's push that added jobs inherit."""
        options = read_body(self._body).options if self._body else {}
        return {
            name: as_stored(limit_option(options[name], options.get("costs")) if name == "limit" else options[name])
            for name in ("tenant", "limit")
            if name in options
        }

    def _add_single(self, name: str, steps: Sequence[StepPlan], jobs: Sequence[NewJob]) -> None:
        """Add one job or workflow. A retry recognises it by its name alone."""
        if name in self._singles:
            raise usage_failure(
                f"step {name!r} is added twice in this run: give each a name of its own, or add() a list of jobs"
            )
        if self._additions.added(name) is None:
            plan = self._plan()
            check_room(plan, len(steps), len(jobs))
            is_new = all(plan.step(one) is None for one in (name, *(step.name for step in steps)))
            is_new = is_new and self._push(steps, jobs)
            if not is_new and len(self._known(jobs)) < len(jobs):
                raise InvalidArgument(
                    f"the workflow has a step {name!r} already: give this one another name; to a "
                    "step with a list of jobs a running job can add() a list of single jobs"
                )
            self._additions.record_added(name, _SINGLE)
        self._singles.add(name)

    def _add_list(self, name: str, step: StepPlan, jobs: Sequence[NewJob]) -> None:
        """Add those jobs of a list that no earlier attempt has added."""
        recorded = self._additions.added(name)
        if recorded == _SINGLE:
            raise usage_failure(f"step {name!r} was added without a list, and gets none: give this one another name")
        new = not_yet_added(jobs, self._before.setdefault(name, digests_in(recorded or b"")))
        if recorded is None or new:
            plan = self._plan()
            check_room(plan, 1, len(new))
            if recorded is None and plan.step(name) is None and self._push([step], new):
                return self._additions.record_added(name, digests_of(new))
            known = self._known(new) if recorded is None else []
            recorded, new = (recorded or b"") + digests_of(known), [job for job in new if job not in known]
            if new:
                if plan.step(name) is not None:
                    check_extension(plan, self._first_plan(), self._own_step, name)
                self._push_extension(name, step, len(recorded), new)
            self._additions.record_added(name, recorded + digests_of(new))
        return None

    def _push_extension(self, name: str, step: StepPlan, before: int, jobs: Sequence[NewJob]) -> None:
        """Extend a step under a name unique to this job, so that an id conflict means they are already added."""
        more = replace(
            step,
            name=extension_name(name, self._context.job_id, before // DIGEST_BYTES, jobs),
            jobs=step.jobs[: len(jobs)],
        )
        self._push([more], [replace(job, id=more.job_id(self.id, position)) for position, job in enumerate(jobs)])

    def _push(self, steps: Sequence[StepPlan], jobs: Sequence[NewJob], *, is_retry: bool = False) -> bool:
        """Write the steps and their jobs. Return False if one of the ids already exists."""

        def push() -> bool:
            check_keys_of_ancestors(self._store, self._context.job_id, jobs)
            try:
                tags.index(self._store, jobs)
                return add_steps(self._store, *run, jobs, data, fresh=True)
            except StoreUnavailable:
                self._is_outcome_unknown = True
                raise

        run, data = (self._context.job_id, self._context.token), pack_addition(steps)
        try:
            added = self._additions.with_retries(push)
        except Conflict:
            if is_retry:
                return False
            self._additions.with_retries(lambda: remove_earlier_jobs(self._store, [job.id for job in jobs]))
            return self._push(steps, jobs, is_retry=True)
        if not added:
            raise StaleToken(f"job {self._context.job_id} has been reassigned: step {steps[0].name!r} is not added")
        self._new_steps += steps
        return True

    def _known(self, jobs: Sequence[NewJob]) -> list[NewJob]:
        """Return the jobs that were added but not recorded, because of a crash or a lost reply."""
        if self._context.attempt == 1 and not self._context.losses and not self._is_outcome_unknown:
            return []
        ids = [job.id for job in jobs]
        found = {row.id: (row.name, row.body) for part in in_parts(ids) for row in self._store.records(part)}
        return [job for job in jobs if found.get(job.id) == (job.name, job.body)]

    def _plan(self) -> FlowPlan:
        """Read the current plan, including the steps added by this run."""
        row = read_flow(self._store, self.id)
        if row is None:
            raise NotFound(f"workflow {self.id} is gone: it was purged or forgotten, and nothing can be added", self.id)
        plan = plan_of(row)
        return FlowPlan([*plan.steps, *(step for step in self._new_steps if plan.step(step.name) is None)], plan.root)

    def _first_plan(self) -> FlowPlan:
        """Return the plan as it was first pushed."""
        try:
            return first_plan(self._body)
        except CodecError:
            return FlowPlan()
