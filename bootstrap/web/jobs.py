"""The Jobs page: jobs by state, and search results."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core import tags
from callboard.core.checks import NAME_MAX
from callboard.core.durable.restarts import repairs_of
from callboard.core.errors import InvalidArgument
from callboard.core.monitoring.previews import has_mask
from callboard.core.monitoring.search import Term, fits, terms_of, typed, words_of
from callboard.core.monitoring.state_names import STATE_NAMES, jobs_in_state, state_name
from callboard.core.monitoring.waits import key_waits
from callboard.core.scheduling.debounce import find_job
from callboard.core.storage.key_lists import key_of_list
from callboard.core.text.printable import count
from callboard.reads.jobs import view_of
from callboard.reads.workflows import is_flow
from callboard.web.access import Role
from callboard.web.commands import Ask, buttons
from callboard.web.export import KINDS
from callboard.web.filters import ALL_JOBS, menus
from callboard.web.job_rows import job_rows
from callboard.web.restarts import search_links
from callboard.web.search import CONDITIONS, SCAN_MAX, SHOWN_MAX, Query, find

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord
    from callboard.web.page_context import PageContext
    from callboard.web.search import Found

SEARCH_EVERY_S: Final = 10.0
"""The refresh interval of pages that scan thousands of jobs."""
_COMMANDS: Final[dict[str, tuple[str, ...]]] = {
    "failed": ("retry", "forget"),
    **dict.fromkeys(("delayed", "waiting", "ready", "assigned", "running"), ("cancel",)),
}
_TITLES: Final = {
    "": ("State", "When"),
    "running": ("Node", "Runs"),
    "failed": ("Error", "Failed"),
    "completed": ("Node", "Completed"),
    "cancelled": ("Node", "Cancelled"),
}
_MEANINGS: Final = {
    "delayed": "They wait for a time, an event or a child.",
    "waiting": "They wait for a limit, their turn or other steps.",
}
CHECKED_MAX: Final = 1_000
"""The jobs of the plain failed list that are checked before a retry is offered."""
HINTS_MAX: Final = 6
HINT_MAX: Final = 40
"""The maximum number of suggested terms, and the maximum length of their values."""
NAMED_MAX: Final = 12
"""The maximum queues shown, and likewise keys."""


class ElsewhereError(Exception):
    """A redirect to a more suitable page. The message is its URL."""


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables. Raises ElsewhereError if the query is a job id."""
    text = context.query.get("q", "").strip() or (
        "state:failed" if context.now.status.jobs.failed_jobs else "state:completed"
    )
    query, after = Query.of(text), context.query.get("after", "")
    if not query.state and len(text) <= NAME_MAX and text.split() == [text] and context.read(find_job, text):
        raise ElsewhereError(context.to.job(text))
    skip = int(digits) if (digits := context.query.get("skip", "")[:9]).isdecimal() else 0
    found = find(context, text, SCAN_MAX if query.searches else SHOWN_MAX, after, skip=skip)
    number = len(found.targets) if query.searches else _count(context, query.state, query.queue)
    named = [] if after or skip else matching_names(context, query)
    checked = _checked_for_retry(context, query, number, found)
    buttons_hint = _retry_hint(checked, number) if query.state else _state_hint(context, found)
    return {
        "query": text,
        "state": query.state,
        "states": {name: f"{_count(context, name):,}" for name in STATE_NAMES},
        "named": named,
        "sentence": _sentence(found, query, number, later=bool(after) and query.searches),
        "under": _subheading(found, query, number, skip) + _tag_hint(context, query) + buttons_hint,
        "actions": [] if after and not query.terms else _actions(context, query, number, found, checked),
        "titles": _TITLES.get(query.state, ("Waits for", "How long")),
        "rows": job_rows(context, found),
        "menus": menus(context, query, found),
        "step": query.step,
        "until": _latest_ms(found),
        "links": search_links(context, query, found),
        "onward": _next_link(context, query, found, skip),
        "hints": narrower(context, query, found.shown),
        "files": [(kind.upper(), context.to.page(f"jobs.{kind}", q=text)) for kind in KINDS],
        "repairs": context.read(repairs_of, tuple(job.id for job in found.shown)),
        "wider": [] if found.shown else wider(context, query),
        "first": context.to.page("jobs", q=text) if after or skip else "",
        **({"every": SEARCH_EVERY_S} if query.searches else {}),
    }


def _next_link(context: PageContext, query: Query, found: Found, skip: int) -> SearchLink | None:
    """Return a link to more matches among the scanned jobs, or else one that continues the scan."""
    here = {"q": query.text, **({"after": after} if (after := context.query.get("after")) else {})}
    if query.searches and (left := len(found.targets) - skip - SHOWN_MAX) > 0:
        return SearchLink(f"The next {min(left, SHOWN_MAX)}", context.to.page("jobs", **here, skip=skip + SHOWN_MAX))
    if not found.next:
        return None
    return SearchLink(
        "Search further" if query.searches else "The next ones", context.to.page("jobs", q=query.text, after=found.next)
    )


def _count(context: PageContext, state: str, queue: str | None = None) -> int:
    return sum(jobs_in_state(one, state) for one in context.now.status.queues if queue in (None, one.queue))


def _sentence(found: Found, query: Query, number: int, *, later: bool) -> str:
    """Return the headline. `later` is True if earlier pages scanned other jobs."""
    if number:
        so_far = " so far" if query.searches and not found.whole else ""
        jobs = count(number, "further job" if later else "job")
        return f"{jobs} {'matches' if number == 1 else 'match'}{so_far}."
    if found.whole:
        return f"No {'further ' if later else ''}job matches."
    return "No match so far."


def _tag_hint(context: PageContext, query: Query) -> str:
    """Return a sentence if a condition, such as step:3, is also the tag of a job."""
    for term, tag in query.as_tags.items():
        is_condition = term.key in query.conditions
        if is_condition and context.person.sees and tags.read(context.client.store, tag, tags.Mark(), 1)[0]:
            return f" {tag} was read as a condition. To find the jobs with that tag, search for tag:{tag}."
    return ""


def _subheading(found: Found, query: Query, number: int, skip: int) -> str:
    if not query.searches:
        shown = f" {len(found.shown):,} are shown." if number > len(found.shown) else ""
        return _MEANINGS.get(query.state, "") + shown
    scanned = f"{found.scanned:,} {query.state + ' ' if query.state and not found.tag else ''}job"
    scanned += " was" if found.scanned == 1 else "s were"
    shown = (
        f" Numbers {skip + 1:,} to {skip + len(found.shown):,} are shown."
        if found.shown and (number > len(found.shown))
        else ""
    )
    if found.tag and found.whole:
        return f"The tag {found.tag} was looked up, and all other jobs were searched.{shown}"
    if found.tag_whole:
        return f"All jobs with the tag {found.tag} were looked up. Search further for others that match.{shown}"
    if found.whole:
        return f"All {scanned} searched.{shown}"
    return f"{scanned} searched; there are more{f' with the tag {found.tag}' if found.tag else ''}.{shown}"


def _checked_for_retry(context: PageContext, query: Query, number: int, found: Found) -> Found:
    """Return the search that tells which jobs a retry would skip.

    The plain failed list has read only one page. It reads more only if that page has such a job, since it refreshes
    every few seconds.
    """
    is_partial = query.state == "failed" and not query.searches and number > len(found.targets)
    return find(context, query.text, CHECKED_MAX) if is_partial and found.not_retryable else found


def _retry_hint(checked: Found, number: int) -> str:
    """Return a sentence for each reason why a retry would skip jobs."""
    among = f" of the latest {len(checked.targets):,}" if len(checked.targets) < number else ""
    reasons = Counter(checked.not_retryable.values()).most_common()
    return "".join(f" {jobs:,}{among} can't be retried: {reason}." for reason, jobs in reasons)


def _state_hint(context: PageContext, found: Found) -> str:
    """Return a sentence on the bulk buttons, which a search of all states lacks."""
    state = next((name for job in found.shown if (name := state_name(job)) in _COMMANDS), "")
    is_needed = state and len(found.targets) > 1 and context.may(Role.OPERATE)
    return f" For buttons that act on all matches, add a state, such as state:{state}." if is_needed else ""


def _latest_ms(found: Found) -> int:
    """Return the time of the latest change among the matches. What changes after it was not shown."""
    return max((one.changed_ms for one in found.targets), default=0)


def _actions(context: PageContext, query: Query, number: int, found: Found, checked: Found) -> list[Ask]:
    """Return the bulk buttons.

    They cover the jobs that a search scanned, all failed jobs, or else as many as one scan reaches.
    """
    is_all = bool(query.terms) or query.state == "failed"
    fields = {"q": query.text, "jobs": str(number if is_all else min(number, SCAN_MAX))}
    # The plain lists have read only one page, but that of failed jobs begins with the latest.
    fields["until"] = str(_latest_ms(found) if is_all else context.now.now_ms)
    fields["after"] = context.query.get("after", "")
    names = _COMMANDS.get(query.state, ())
    if skipped := len(checked.not_retryable):
        fields["skipped"] = str(skipped)
        names = tuple(name for name in names if name != "retry" or skipped < number)
    return buttons(context, names, fields) if number > 0 else []


class SearchLink(NamedTuple):
    """A link."""

    text: str
    href: str


class Named(NamedTuple):
    """Queues or keys whose names match.

    Attributes:
        more: The number omitted.
    """

    title: str
    leads: Sequence[SearchLink]
    more: int


def matching_names(context: PageContext, query: Query) -> list[Named]:
    """Return the queues and keys that match a one-word query. `queue:` or `key:` restricts it to one kind."""
    words = words_of(query.text)
    if len(words) != 1 or query.state or query.text == ALL_JOBS:
        return []
    key, _, rest = words[0].partition(":")
    part = (rest if key in {"queue", "key"} else words[0]).strip('"').lower()
    queues = [] if key == "key" and rest else [one.queue for one in context.now.status.queues]
    keys = [] if key == "queue" and rest else context.read(_keys)
    found: list[Named] = []
    for title, names, page, field in (("Queue", queues, "queue", "name"), ("Key", keys, "work", "key")):
        some = sorted((name for name in names if _is_named(name, part)), key=lambda name: (len(name), name))
        if some:
            leads = [SearchLink(name, context.to.page(page, **{field: name})) for name in some[:NAMED_MAX]]
            found.append(Named(title + ("s" if len(some) > 1 else ""), leads, len(some) - len(leads)))
    return found


def _is_named(name: str, part: str) -> bool:
    """Return True if the name matches. A key prefix also matches any of its keys."""
    return fits(Term("", part), (name,)) or (name.endswith("*") and part.startswith(name[:-1].lower()))


def _keys(store: JobStore) -> list[str]:
    """Return the keys that have a limit, a stop or many waiting jobs."""
    waits = key_waits(store)
    return list({*waits.keys.rows, *filter(None, map(key_of_list, waits.heads))})


def narrower(context: PageContext, query: Query, jobs: Sequence[JobRecord]) -> list[SearchLink]:
    """Suggest further terms, taken from the first jobs. Each matches the job that it came from."""
    used = {term.key for term in query.terms} | {"state", "queue" if query.queue else "", *CONDITIONS}
    found: dict[str, str] = {}
    for job in jobs[:5]:
        view = view_of(context.shown(job))
        more = {name: str(value) for name, value in view.arguments.items() if isinstance(value, (str, int))}
        tag = next((one for one in view.tags if one.lower() not in query.tags), "")
        ours = {"queue": job.queue, "name": "" if is_flow(job) else job.name, "error": view.error_kind, "tag": tag}
        for key, value in (*ours.items(), *more.items()):
            if key not in used and key not in found and 0 < len(value) <= HINT_MAX and not has_mask(value):
                hint = typed(key, value)
                if _finds(context, f"{query.text} {hint}", job):
                    found[key] = hint
    return [
        SearchLink(hint, context.to.page("jobs", q=f"{query.text} {hint}")) for hint in list(found.values())[:HINTS_MAX]
    ]


def _finds(context: PageContext, text: str, job: JobRecord) -> bool:
    """Return True if the query finds the job. Some names and values can't be written in a query."""
    try:
        query = Query.of(text)
    except InvalidArgument:
        return False
    return query.covers(job) and query.matches(context, job)


def wider(context: PageContext, query: Query) -> list[SearchLink]:
    """Suggest broader searches for when nothing matches."""
    words = words_of(query.text)
    found: dict[str, str] = {}
    for at, word in enumerate(words):
        others = [*words[:at], *words[at + 1 :]]
        key, value = terms_of(word)[0].key, word.partition(":")[2]
        if others and not (key == "step" and query.conditions.keys() - CONDITIONS):
            found[" ".join(others)] = "in any state" if key == "state" else f"without {word}"
        if key not in {"", "state"} and value.strip('"*'):
            found[" ".join([*words[:at], value, *words[at + 1 :]])] = f"{value} anywhere"
    leads = [SearchLink(label, context.to.page("jobs", q=text)) for text, label in found.items()]
    return [*leads[:HINTS_MAX], SearchLink("all jobs", context.to.page("jobs", q=ALL_JOBS))]
