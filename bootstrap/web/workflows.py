"""The Workflows page: running, failed and recently finished workflows."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.durable.children import ONLY_STEP
from callboard.core.error_record import read_error
from callboard.core.errors import NotFound
from callboard.core.records import JobState, PageMark
from callboard.core.storage.wrappers import is_wrapper
from callboard.core.text.printable import span
from callboard.core.workflows.progress import Stage, plan_of, stages
from callboard.web.jobs import SEARCH_EVERY_S
from callboard.web.search import mark_of, mark_text
from callboard.web.workflow import TEXT_MAX, name_of

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, JobsInOrder
    from callboard.core.workflows.plan import FlowPlan
    from callboard.web.page_context import PageContext

SHOWN_MAX: Final = 50
"""The page size when one state is selected."""
FIRST_MAX: Final = 15
"""The workflows per state when all states are shown."""
STATES: Final = {
    "under way": JobState.WAITING,
    "failed": JobState.FAILED,
    "done": JobState.COMPLETED,
    "cancelled": JobState.CANCELLED,
}


class WorkflowRow(NamedTuple):
    """A workflow."""

    name: str
    href: str
    state: str
    queue: str
    steps: str
    summary: str
    when: str


class Part(NamedTuple):
    """The workflows read for one state.

    Attributes:
        steps: The completed and total steps of each workflow.
    """

    page: JobsInOrder
    steps: dict[str, tuple[int, int]]


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables. Raises NotFound."""
    chosen = context.query.get("state", "")
    if chosen and chosen not in STATES:
        raise NotFound(f"no workflow is {chosen[:60]!r}; some are {', '.join(STATES)}")
    after = mark_of(context.query.get("after", "")) if chosen else None
    most = SHOWN_MAX if chosen else FIRST_MAX
    parts = {name: context.read(_read, STATES[name], most, after) for name in ([chosen] if chosen else STATES)}
    rows = [_row(context, name, record, part) for name, part in parts.items() for record in part.page.jobs]
    following = parts[chosen].page.next if chosen else None
    return {
        "chosen": chosen,
        "rows": rows,
        "states": [
            ("all", context.to.page("workflows"), not chosen),
            *((name, context.to.page("workflows", state=name), name == chosen) for name in STATES),
        ],
        "sentence": _sentence(parts),
        "under": "" if rows else "Programs push them: chains, groups, and steps by name.",
        "every": SEARCH_EVERY_S,
        "older": "" if following is None else context.to.page("workflows", state=chosen, after=mark_text(following)),
    }


def _read(store: JobStore, state: JobState, most: int, after: PageMark | None) -> Part:
    found = store.workflows(state, most, after)
    plans = {row.flow: plan_of(row) for row in store.flows([record.id for record in found.jobs])} if found.jobs else {}
    found = found._replace(jobs=tuple(job for job in found.jobs if not _wraps_one_job(job, plans.get(job.id))))
    return Part(
        found, {flow: (list(stages(plan).values()).count(Stage.DONE), len(plan.steps)) for flow, plan in plans.items()}
    )


def _wraps_one_job(job: JobRecord, plan: FlowPlan | None) -> bool:
    """Return True for a child that its parent started as a single job, not as a workflow."""
    return is_wrapper(job.id, job.name) and plan is not None and [step.name for step in plan.steps] == [ONLY_STEP]


def _sentence(parts: dict[str, Part]) -> str:
    phrases: list[str] = []
    for name, part in parts.items():
        number, more = len(part.page.jobs), part.page.next is not None
        if number and name in {"under way", "failed"}:
            phrases.append(
                f"{number:,}{' or more' if more else ''} {'is' if number == 1 and not more else 'are'} {name}"
                if name == "under way"
                else f"{number:,}{' or more' if more else ''} failed"
            )
    if phrases:
        return f"Of the workflows, {' and '.join(phrases)}."
    if any(part.page.jobs for part in parts.values()):
        return "No workflow is under way." if len(parts) > 1 else "These ended last."
    more = any(part.page.next is not None for part in parts.values())
    return "There is no workflow among the newest jobs." if more else "There are no workflows."


def _row(context: PageContext, name: str, record: JobRecord, part: Part) -> WorkflowRow:
    done, steps = part.steps.get(record.id, (0, 0))
    now_ms = context.now.now_ms
    end_ms = record.finished_ms if record.finished_ms is not None else now_ms
    error = read_error(context.shown(record).error).message if record.state is JobState.FAILED else ""
    took = span(max(0, end_ms - record.pushed_ms))
    return WorkflowRow(
        name_of(context, record),
        context.to.flow(record.id),
        "running" if name == "under way" else record.state.name.lower(),
        record.queue,
        f"{done:,} of {steps:,}",
        error[:TEXT_MAX] or name,
        f"{context.times.day(end_ms, now_ms)}, took {took}" if record.finished_ms is not None else f"since {took}",
    )
