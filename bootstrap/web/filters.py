"""The menus of the Jobs page. Each choice is a link to the search with one term replaced."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.errors import CodecError, InvalidArgument
from callboard.core.monitoring.job_filter import STEP_STATES, filter_of
from callboard.core.monitoring.previews import has_mask
from callboard.core.monitoring.search import SEARCH_MAX, pairs_of, typed, words_of
from callboard.core.monitoring.state_names import STATE_NAMES
from callboard.core.storage.key_lists import tenant_and_keys
from callboard.core.workflows.rerun import remembering
from callboard.reads.steps import read_run
from callboard.reads.workflows import is_flow
from callboard.web.activity import ended_jobs

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from callboard.core.monitoring.step_views import StepView
    from callboard.core.records import JobRecord
    from callboard.web.page_context import PageContext
    from callboard.web.search import Found, Query

ALL_JOBS: Final = "queue:*"
CHOICES_MAX: Final = 30
_HISTORIES_MAX: Final = 3
_RESULT_MAX: Final = 60


class Menu(NamedTuple):
    """A filter: its title, its current value, the label and URL of each choice, and the number left out."""

    title: str
    value: str
    choices: Sequence[tuple[str, str]]
    more: int


def menus(context: PageContext, query: Query, found: Found) -> list[Menu]:
    """Return the filters. Names, tenants, steps and results are those of the listed and the latest jobs."""
    jobs = [*found.shown, *context.read(ended_jobs)]
    values: list[tuple[str, str, Iterable[str]]] = [
        ("State", "state", STATE_NAMES),
        ("Queue", "queue", [one.queue for one in context.now.status.queues]),
        ("Job", "name", sorted(job.name for job in jobs if not is_flow(job))),
        ("Tenant", "tenant", sorted(tenant_and_keys(job.key_spec)[0] or "" for job in jobs)),
        ("Pushed within", "since", ("15m", "1h", "1d", "7d")),
        ("Step", "step", _step_names(context, found.shown or jobs)),
    ]
    if query.step:
        values.append(("Step state", "step_state", STEP_STATES))
    if query.step and context.person.sees:
        values.append(("Result", "result", sorted(_results(context, found.steps.values()))))
    found_menus = (_menu(context, query.text, *one) for one in values)
    return [menu for menu in found_menus if menu.value or len(menu.choices) > 1]


def search_for(text: str, key: str, value: str) -> str | None:
    """Return a search with one key replaced, or removed by an empty value. None if the syntax can't express that."""
    replaced = {key, "step_state", "result"} if key == "step" else {key}
    words = [word for word in words_of(text) if word != ALL_JOBS and pairs_of(word)[0][0] not in replaced]
    if value:
        words.append(typed(key, value))
        if pairs_of(words[-1]) != [(key, value)]:
            return None
    search = " ".join(words) or ALL_JOBS
    return search if len(search) <= SEARCH_MAX else None


def _menu(context: PageContext, text: str, title: str, key: str, values: Iterable[str]) -> Menu:
    distinct = list(dict.fromkeys(filter(None, values)))
    choices = [
        (value or "any", context.to.page("jobs", q=search))
        for value in ("", *distinct[:CHOICES_MAX])
        if (search := search_for(text, key, value))
    ]
    current = dict(pairs_of(text)).get(key, "")
    return Menu(title, "" if current == "*" else current, choices, len(distinct) + 1 - len(choices))


def _step_names(context: PageContext, jobs: Sequence[JobRecord]) -> list[str]:
    """Return the steps of a few durable jobs: the oldest listed one of each name and state, which has got furthest."""

    def read() -> list[str]:
        durable = set(remembering(store, [job.id for job in jobs]))
        samples = {(job.name, job.state): job for job in jobs if job.id in durable}
        try:
            return [name for job in list(samples.values())[:_HISTORIES_MAX] for name in read_run(store, job).views]
        except CodecError:  # without the payload key, as the job's own page says
            return []

    store = context.client.store
    return context.reads.get(("step names", *(job.id for job in jobs)), read)


def _results(context: PageContext, steps: Iterable[StepView]) -> Iterator[str]:
    """Yield conditions on the plain values and fields that these steps returned."""
    for step in steps:
        result: Any = step.preview(masks=context.person.masks) if step.done else {}
        for name, value in (result if result.__class__ is dict else {"": result}).items():
            if not has_mask(str(value)) and (
                value is None or isinstance(value, str | int | float) or value in ([], {})
            ):
                condition = f"{name}={value if isinstance(value, str) and value else json.dumps(value)}"
                if len(condition) <= _RESULT_MAX and _selects(condition, result):
                    yield condition


def _selects(condition: str, result: object) -> bool:
    try:
        test = filter_of({"step": "any", "result": condition}, int).result
    except InvalidArgument:
        return False
    return test is not None and test(result)
