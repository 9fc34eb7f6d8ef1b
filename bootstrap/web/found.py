"""Jobs that match what an operator typed, with a bound on what is looked at."""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.errors import InvalidArgument
from callboard.core.notes.values import LINE_MAX
from callboard.core.records import JobState, PageMark
from callboard.core.watching.search import Term, fits, terms_of
from callboard.jobviews import STATES, view_of
from callboard.web.jobtexts import value_text

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, Token
    from callboard.web.look import Look

LOOKED_AT_MAX: Final = 10_000
LOOKS_S: Final = 1.0
"""A search ends after so many jobs, or at this time: then one can go on."""
SHOWN_MAX: Final = 50
_SLICE: Final = 250
_TEXT_MAX: Final = 2_000
_ORDERED: Final = frozenset({JobState.WAITING, JobState.DELAYED, JobState.READY, JobState.COMPLETED, JobState.FAILED,
                             JobState.CANCELLED})


class Target(NamedTuple):
    """A job that an order would be about."""

    id: str
    token: Token | None


@dataclass(frozen=True, slots=True)
class Query:
    """What was typed.

    Attributes:
        state: of the jobs; empty: any.
        terms: what else must be true of them.
    """

    text: str
    state: str
    queue: str | None
    terms: tuple[Term, ...]

    @classmethod
    def of(cls, text: str) -> Query:
        """Its parts. A state that is none of ours matches nothing."""
        terms = terms_of(text)
        named: Mapping[str, str] = {term.key: term.pattern for term in terms}
        queue = next((word.partition(":")[2] for word in text.split() if word.startswith("queue:")), "")
        whole = queue and "*" not in queue and '"' not in queue
        rest = tuple(term for term in terms if term.key != "state" and not (whole and term.key == "queue"))
        return cls(text.strip(), named.get("state", ""), queue if whole else None, rest)


class Found(NamedTuple):
    """What matches, of the jobs that were looked at.

    Attributes:
        shown: the first ones.
        targets: all of them.
        next: where to go on, if there are others to look at, and they are of one state.
        whole: there are no others.
    """

    shown: tuple[JobRecord, ...]
    targets: tuple[Target, ...]
    looked_at: int
    next: str
    whole: bool


def find(look: Look, text: str, looked_at_max: int = LOOKED_AT_MAX, after: str = "",
         looks_s: float | None = None) -> Found:
    """Look for jobs; the same for all who type the same and see the same, and one search at a time.

    Args:
        look: who asks.
        text: what was typed.
        looked_at_max: jobs of all states together.
        after: of an earlier answer, to go on from there.
        looks_s: how long it may take; LOOKS_S unless given.
    """

    def search() -> Found:
        with look.kept.searching:
            until_s = time.monotonic() + (LOOKS_S if looks_s is None else looks_s)
            found = _search(look, Query.of(text), looked_at_max, after, until_s)
            return found._replace(shown=tuple(map(look.shown, found.shown)))

    return look.reads.get(("found", text, looked_at_max, after, looks_s, look.person.sees), search)


def _search(look: Look, query: Query, looked_at_max: int, after: str, until_s: float) -> Found:
    sees = look.person.sees
    states = [STATES[name] for name in ([query.state] if query.state else STATES) if name in STATES]
    shown: list[JobRecord] = []
    targets: list[Target] = []
    looked_at, goes_on, whole = 0, "", True
    for state in states:
        left = looked_at_max // len(states)
        if time.monotonic() > until_s:
            whole = False
            break
        for jobs, goes_on in _slices(look, state, query.queue, left, after):
            left, looked_at = left - len(jobs), looked_at + len(jobs)
            matching = [job for job in jobs if not query.terms or _matches(job, query.terms, sees=sees)]
            shown += matching[:max(0, SHOWN_MAX - len(shown))]
            targets += [Target(job.id, job.token) for job in matching]
            if goes_on and (left <= 0 or time.monotonic() > until_s):
                whole = False
                break
    return Found(tuple(shown), tuple(targets), looked_at, goes_on if len(states) == 1 and not whole else "", whole)


def _slices(look: Look, state: JobState, queue: str | None, most: int, after: str,
            ) -> Iterator[tuple[Sequence[JobRecord], str]]:
    """Jobs in the state's own order where it has one, else the newest push first; and where to go on after them."""
    size, store = min(_SLICE, most), look.client.store
    if state is JobState.READY and queue is None:
        return _by_queue(store, [one.queue for one in look.now.status.queues if one.ready], most, after)
    if state in _ORDERED:
        return _in_order(store, state, queue, size, mark_of(after))
    return _newest(store, state, queue, size, after)


def _by_queue(store: JobStore, queues: Sequence[str], most: int, after: str,
              ) -> Iterator[tuple[Sequence[JobRecord], str]]:
    """Ready jobs of one queue after the other: all together they have no index, and may be millions."""
    place, _, first = after.partition("@")
    mark, left = mark_of(place), most
    for number, queue in enumerate(queues):
        if queue < first or left <= 0:
            continue
        following = f"@{queues[number + 1]}" if number + 1 < len(queues) else ""
        mark = mark if queue == first else None
        while left > 0:
            page = store.in_order(JobState.READY, queue, min(_SLICE, left), mark)
            mark, left = page.next, left - len(page.jobs)
            yield page.jobs, following if mark is None else f"{mark_text(mark)}@{queue}"
            if mark is None:
                break


def _in_order(store: JobStore, state: JobState, queue: str | None, size: int, mark: PageMark | None,
              ) -> Iterator[tuple[Sequence[JobRecord], str]]:
    while True:
        page = store.in_order(state, queue, size, mark)
        mark = page.next
        yield page.jobs, "" if mark is None else mark_text(mark)
        if mark is None:
            return


def _newest(store: JobStore, state: JobState, queue: str | None, size: int, before: str,
            ) -> Iterator[tuple[Sequence[JobRecord], str]]:
    while jobs := store.jobs(state, queue, size, before or None):
        before = jobs[-1].id if len(jobs) == size else ""
        yield jobs, before
        if not before:
            return


def mark_text(mark: PageMark) -> str:
    """For a page's address. The line is in hex: a key or a tenant may have any separator in it."""
    return f"{mark.place}.{mark.ref}.{mark.line.encode().hex()}".rstrip(".")


def mark_of(text: str) -> PageMark | None:
    """From a page's address. Raises InvalidArgument."""
    if not text:
        return None
    place, _, rest = text.partition(".")
    ref, _, line = rest.partition(".")
    with suppress(ValueError):
        mark = PageMark(int(place), int(ref), bytes.fromhex(line).decode())
        if len(mark.line) <= LINE_MAX and "\0" not in mark.line:
            return mark
    raise InvalidArgument(f"no page of jobs goes on from {text[:60]!r}")


def _matches(job: JobRecord, terms: Sequence[Term], *, sees: bool) -> bool:
    texts = _texts(job, sees=sees)
    return all(fits(term, [text for one in texts.values() for text in one] if not term.key else texts.get(term.key, ()))
               for term in terms)


def _texts(job: JobRecord, *, sees: bool) -> dict[str, tuple[str, ...]]:
    """What is said of a job, by the keys that can be typed; its own arguments' names go first.

    Who does not see what is in jobs finds none by it, or he could guess it.
    """
    view = view_of(job)
    known = {"id": (view.id,), "name": (view.name,), "queue": (view.queue,), "tag": view.tags,
             "node": (view.node or "",), "error": (view.error_kind, view.error[:_TEXT_MAX] if sees else "")}
    return known if not sees else {**known, **{name: (_text(value),) for name, value in view.arguments.items()}}


def _text(value: Any) -> str:
    return value[:_TEXT_MAX] if isinstance(value, str) else value_text(value, _TEXT_MAX)
