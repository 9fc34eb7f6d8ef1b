"""Jobs by state, and those that match what was typed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.checks import NAME_MAX
from callboard.core.errors import NotFound
from callboard.core.leading.shelves import shelved
from callboard.core.records import JobState
from callboard.core.storing.lines import FOR_GATE
from callboard.core.text.printable import span
from callboard.core.watching.asleep import is_asleep
from callboard.core.watching.causes import error_of
from callboard.flowviews import is_flow
from callboard.jobviews import STATES, view_of
from callboard.web.export import KINDS
from callboard.web.found import LOOKED_AT_MAX, SHOWN_MAX, Query, find
from callboard.web.orders import ORDERS, Ask
from callboard.web.waits import until

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import JobRecord
    from callboard.status import QueueView
    from callboard.web.found import Found
    from callboard.web.jobtexts import Line
    from callboard.web.look import Look

SEARCH_EVERY_S: Final = 10.0
"""A page that looks through thousands of jobs is fetched again more rarely."""
HINTS_MAX: Final = 6
HINT_MAX: Final = 40
"""Of what could be added to a search: how many, and the longest value."""
_ORDERS: Final = {"failed": ("retry", "forget"), "waiting": ("cancel",), "delayed": ("cancel",), "ready": ("cancel",),
                  "running": ("cancel",)}
_TITLES: Final = {"waiting": ("Waits for", "Since"), "failed": ("Last error", "Failed"), "delayed": ("Why", "Due"),
                  "ready": ("", "Waits"),
                  "running": ("Node", "Runs"), "completed": ("Node", "Completed"), "cancelled": ("", "Cancelled")}
_STATES: Final = ("waiting", "delayed", "ready", "running", "failed", "completed", "cancelled")


class State(NamedTuple):
    """A state, and how many jobs are in it."""

    name: str
    jobs: str
    href: str


class Row(NamedTuple):
    """A job on the page."""

    line: Line
    href: str
    queue: str
    note: str
    attempts: str
    when: str


class ElsewhereError(Exception):
    """Raised by a page that another one answers better; its text is that page's address."""


def page(look: Look) -> dict[str, Any]:
    """What the template shows. Raises ElsewhereError for a job's id."""
    text = look.query.get("q", "").strip() or "state:failed"
    query = Query.of(text)
    if not query.state and len(text) <= NAME_MAX and text.split() == [text] and (
            look.reads.get(("job", text), lambda: look.client.store.job(text)) is not None):
        raise ElsewhereError(look.to.job(text))
    if query.state and query.state not in STATES:
        raise NotFound(f"there is no state {query.state[:60]!r}; there are {', '.join(STATES)}")
    looked_at_max = LOOKED_AT_MAX if query.terms or not query.state else SHOWN_MAX
    found = find(look, text, looked_at_max, look.query.get("after", ""))
    number = len(found.targets) if query.terms or not query.state else _count(look, query)
    older = look.to.page("jobs", q=text, after=found.next) if found.next else ""
    return {
        "query": text, "state": query.state, "states": _states(look), "sentence": _sentence(number),
        "under": _under(found, query, number), "acts": _acts(look, query, number, found),
        "titles": _TITLES.get(query.state, ("", "")), "rows": [_row(look, job) for job in found.shown],
        "older": older, "files": [(kind.upper(), look.to.page(f"jobs.{kind}", q=text)) for kind in KINDS],
        "hints": [(hint, look.to.page("jobs", q=f"{text} {hint}")) for hint in _hints(query, found.shown)],
        **({"every": SEARCH_EVERY_S} if query.terms else {}),
    }


def _count(look: Look, query: Query) -> int:
    return sum(_in_state(queue, query.state) for queue in look.now.status.queues if query.queue in (None, queue.queue))


def _in_state(queue: QueueView, state: str) -> int:
    """How many jobs are; counters have those that wait for others or in line as delayed."""
    if state == "waiting":
        return queue.waiting + queue.in_line
    number: int = queue.timed if state == "delayed" else getattr(queue, state)
    return number


def _states(look: Look) -> list[State]:
    queues = look.now.status.queues
    return [State(name, f"{sum(_in_state(queue, name) for queue in queues):,}", look.to.page("jobs", q=f"state:{name}"))
            for name in _STATES]


def _sentence(number: int) -> str:
    return f"{number:,} job{'s' * (number != 1)} match{'es' * (number == 1)}." if number else "No job matches."


def _under(found: Found, query: Query, number: int) -> str:
    if not query.terms:
        return f"The first {len(found.shown):,} are shown." if number > len(found.shown) else ""
    looked = f"{found.looked_at:,} {query.state + ' ' if query.state else ''}job{'s' * (found.looked_at != 1)}"
    were = "was" if found.looked_at == 1 else "were"
    first = f" The first {SHOWN_MAX} are shown." if number > SHOWN_MAX else ""
    if found.whole:
        return f"All {looked} {were} looked at.{first}"
    return f"{looked} {were} looked at; there are more{'.' if query.state else ': choose a state to go on.'}{first}"


def _acts(look: Look, query: Query, number: int, found: Found) -> list[Ask]:
    """About all that match: of a search, what it looked at; of the failed list the whole; else what one can look at."""
    names = [name for name in _ORDERS.get(query.state, ()) if look.may(ORDERS[name].role)]
    fields = {"q": query.text, "jobs": str(number)}
    if query.terms:
        fields["looked"] = str(found.looked_at)
    elif query.state != "failed":
        fields["jobs"] = str(min(number, LOOKED_AT_MAX))
    return [ORDERS[name].ask(fields) for name in names] if number > 0 and not look.query.get("after") else []


def _hints(query: Query, jobs: Sequence[JobRecord]) -> list[str]:
    """What could be added, by the first jobs."""
    typed = {term.key for term in query.terms} | {"queue" if query.queue else ""}
    found: dict[str, str] = {}
    for job in jobs[:5]:
        view = view_of(job)
        more = {"queue": job.queue, "name": job.name, "error": view.error_kind, "tag": next(iter(view.tags), ""),
                **{name: str(value) for name, value in view.arguments.items() if isinstance(value, (str, int))}}
        short = {key: value for key, value in more.items() if value and len(value) <= HINT_MAX and '"' not in value}
        found = {**short, **found}
    return [f'{key}:"{value}"' if " " in value else f"{key}:{value}" for key, value in found.items()
            if key not in typed][:HINTS_MAX]


def _row(look: Look, job: JobRecord) -> Row:
    note, when = _said(look, job)
    most = "" if job.max_attempts is None else f" of {job.max_attempts:,}"
    href = look.to.flow(job.id) if is_flow(job) else look.to.job(job.id)
    return Row(look.line(job), href, job.queue, note, f"{job.attempts:,}{most}", when)


def _said(look: Look, job: JobRecord) -> tuple[str, str]:
    """What a line says of a job, and when."""
    now_ms, day = look.now.now_ms, look.times.day
    error = error_of(job).kind
    if is_asleep(job):
        slept = span(max(0, now_ms - job.history[-1].ended_ms))
        return "sleeps, or awaits an event or a job", slept if job.state is JobState.WAITING else until(look, job)
    if job.state is JobState.WAITING:
        gated = job.line.startswith(FOR_GATE)
        what = "its steps" if is_flow(job) else "room, or its turn" if gated else "other steps"
        return what, span(max(0, now_ms - job.pushed_ms))
    if job.state is JobState.DELAYED:
        if shelved(job.line):
            return f"no node knows {job.name}", ""
        why = f"attempt {job.attempts:,} failed: {error}" if job.attempts else "pushed with a delay"
        return why, day(job.due_ms, now_ms)
    if job.finished_ms is not None:
        return error if job.state is JobState.FAILED else job.node or "", day(job.finished_ms, now_ms)
    since_ms = (job.started_ms or job.taken_ms or now_ms) if job.state is JobState.RUNNING else job.due_ms
    return job.node or "" if job.state is JobState.RUNNING else "", span(max(0, now_ms - since_ms))
