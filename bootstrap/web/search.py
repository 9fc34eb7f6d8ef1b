"""Job search, with a bounded scan and a cursor to continue it."""

from __future__ import annotations

import re
import time
from contextlib import suppress
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from urllib.parse import parse_qsl, urlencode

from callboard.core import tags
from callboard.core.checks import single_values
from callboard.core.commands.retry_all import skip_reasons
from callboard.core.definitions.argument_keys import stored_tag
from callboard.core.error_record import read_error
from callboard.core.errors import InvalidArgument, NotFound
from callboard.core.kv.values import LIST_NAME_MAX, NUMBER_MAX
from callboard.core.monitoring.causes import cause_of
from callboard.core.monitoring.job_filter import JobFilter, error_texts, filter_of, tags_of
from callboard.core.monitoring.search import KEYS, SEARCH_MAX, Term, fits, pairs_of, terms_of
from callboard.core.monitoring.state_names import state_name
from callboard.core.monitoring.state_pages import page_in_state
from callboard.core.records import JobState, PageMark
from callboard.core.scheduling import debounce
from callboard.core.storage.history import changed_ms
from callboard.core.storage.key_lists import tenant_and_keys
from callboard.reads.jobs import STATES, count_jobs, records_by_id, scan_newest, view_of
from callboard.reads.step_search import matching
from callboard.web.job_texts import value_text

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from callboard.core.monitoring.step_views import StepView
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord
    from callboard.web.page_context import PageContext

CONDITIONS: Final = ("since", "until", "step")
_OF_STEP: Final = ("step_state", "result")
"""The keys that `JobFilter` decides; the latter only beside `step`."""
_TEXT_MAX: Final = 2_000
_TAGS_MAX: Final = 4
"""The maximum terms looked up in the tag index."""
SCAN_MAX: Final = 10_000
SCAN_S: Final = 1.0
"""A search stops after this many jobs or seconds, and can then be continued."""
SHOWN_MAX: Final = 50
SLICE: Final = 250
_READS_MAX: Final = 100
"""The maximum index reads per search. The index may list many deleted jobs."""
_ORDERED: Final = frozenset(
    {JobState.WAITING, JobState.DELAYED, JobState.READY, JobState.COMPLETED, JobState.FAILED, JobState.CANCELLED}
)
_INDEX: Final = "tag"
"""The tag index, searched first like another state. Its cursor is a position in `Query.tags` and a `tags.Mark`."""
_INDEX_CURSOR: Final = re.compile(r"(\d)\.(-?\d{1,16})\.(\d{1,9})")
_DEBOUNCED: Final = "debounced"
"""The debounced jobs, which are delayed but have no row yet. The cursor is that of `debounce.records_from`."""
_DEBOUNCED_CURSOR: Final = re.compile(r"(\d{1,15})\.(\d{1,6})")
_ANY_STATE: Final = "any"
"""The scan of all states at once, which also finds a job that changes its state meanwhile."""
_SEVERAL: Final = "*"
"""The prefix of a cursor that holds one position per state."""


@dataclass(frozen=True, slots=True)
class Query:
    """A parsed search query.

    Attributes:
        state: The required job state. Empty for any.
        terms: The other conditions.
        as_tags: Each term as a stored tag: lower-cased, and shortened as a push would.
        conditions: The terms for a `JobFilter`, as they were typed.
    """

    text: str
    state: str
    queue: str | None
    terms: tuple[Term, ...]
    as_tags: Mapping[Term, str] = field(compare=False)
    conditions: Mapping[str, str] = field(compare=False)

    @classmethod
    def of(cls, text: str) -> Query:
        """Parse a query. Raises InvalidArgument."""
        _check_terms(text)
        terms = terms_of(text)
        named: Mapping[str, str] = {term.key: term.pattern for term in terms}
        queue = next((word.partition(":")[2] for word in text.split() if word.lower().startswith("queue:")), "")
        whole = queue and "*" not in queue and '"' not in queue
        rest = tuple(term for term in terms if term.key != "state" and not (whole and term == ("queue", queue.lower())))
        as_tags = {term: _as_tag(*pair) for term, pair in zip(terms, pairs_of(text), strict=True)}
        keys = CONDITIONS + (_OF_STEP if "step" in named else ())
        return cls(
            text.strip(),
            named.get("state", ""),
            queue if whole else None,
            rest,
            as_tags,
            {key: value for key, value in pairs_of(text) if key in keys},
        )

    @property
    def step(self) -> str:
        """The step that the jobs must have reached, or an empty string."""
        return self.conditions.get("step", "")

    @property
    def searches(self) -> bool:
        """True if jobs must be scanned, because no counter gives the number of matches."""
        return bool(self.terms) or not self.state

    @property
    def tags(self) -> list[str]:
        """The terms as candidate tags, explicit `tag:` terms first. Any word may be a tag, as may `customer:4711`."""
        terms = sorted(
            (term for term in self.terms if term.key not in self.conditions), key=lambda term: term.key != "tag"
        )
        return [tag for term in terms if (tag := self.as_tags[term]) and "*" not in tag][:_TAGS_MAX]

    def covers(self, job: JobRecord) -> bool:
        """Return True if the job has the query's state and queue."""
        return self.state in {"", state_name(job)} and self.queue in (None, job.queue)

    def matches(self, context: PageContext, job: JobRecord) -> bool:
        """Return True if the job matches, `conditions` aside. Hidden data never does, or a user could guess it."""
        if not (terms := [term for term in self.terms if term.key not in self.conditions]):
            return True
        sees = context.person.sees
        texts = _texts(context.shown(job._replace(result=None, history=())) if sees else job, sees=sees)
        if any(term.key == "cause" for term in terms):  # of the stored error, as on the Failures page
            cause = cause_of(job.name, read_error(job.error))
            keys = (cause.without_message().key, *([cause.key] if sees else []))
            texts["cause"] = (*texts.get("cause", ()), *keys)
        if any(term.key == "version" for term in terms):  # as in `JobFilter`, the name may then lack it
            texts["name"] += (job.name.partition("@")[0],)
        return all(_term_matches(term, self.as_tags[term], texts) for term in terms)

    def other_case_in(self, job: JobRecord) -> str:
        """Return the job's tag or tenant that a term names in another case, or an empty string."""
        if not self.terms:
            return ""
        typed = {value if key in {"", "tag"} else f"{key}:{value}" for key, value in pairs_of(self.text)}
        names = {*tags_of(job), f"tenant:{tenant_and_keys(job.key_spec)[0] or ''}"}
        unmatched = {one.lower() for one in typed - names}
        return min((name for name in names if name.lower() in unmatched), default="")


def _check_terms(text: str) -> None:
    """Refuse a query of which a part would be ignored, since the buttons act on all that it finds."""
    if len(text.strip()) > SEARCH_MAX:
        raise InvalidArgument(f"a search has at most {SEARCH_MAX} characters")
    pairs = pairs_of(text)
    for key, value in pairs:
        if (not key or key in KEYS) and not value.strip():
            raise InvalidArgument(f"the term {key or 'in quotes'} is empty: give it a value, or leave it out")
    single = ("state", "queue", *CONDITIONS, *(_OF_STEP if "step" in dict(pairs) else ()))
    single_values((key, value) for key, value in pairs if key in single and not (key == "queue" and "*" in value))


def _as_tag(key: str, value: str) -> str:
    tag = value if key in {"", "tag"} else f"{key}:{value}"
    return (tag if "*" in tag else stored_tag(tag)).lower()


def _term_matches(term: Term, tag: str, texts: Mapping[str, tuple[str, ...]]) -> bool:
    among = texts.get(term.key, ()) if term.key else [text for one in texts.values() for text in one]
    name, sign, value = term.pattern.partition("=")
    if not term.key and sign and fits(Term(name, value.strip('"')), texts.get(name, ())):  # as lists print arguments
        return True
    return fits(term, among) or fits(Term("tag", tag), texts["tag"])


def _texts(job: JobRecord, *, sees: bool) -> dict[str, tuple[str, ...]]:
    """Return a job's searchable texts by key. An argument may share its name with a built-in key."""
    view = view_of(job)
    known = {
        "id": (view.id,),
        "name": (view.name,),
        "queue": (view.queue,),
        "tag": view.tags,
        "tenant": (tenant_and_keys(job.key_spec)[0] or "",),
        "version": (job.name.partition("@")[2],),
        "node": (view.node or "",),
        "error": error_texts(read_error(job.error)) if sees else (view.error_kind, ""),
    }
    for name, value in view.arguments.items() if sees else ():
        known[name.lower()] = (*known.get(name.lower(), ()), _text(value))
    return known


def _text(value: Any) -> str:
    return value[:_TEXT_MAX] if isinstance(value, str) else value_text(value, _TEXT_MAX)


class Target(NamedTuple):
    """A job that a command would apply to, and the time of its latest change."""

    id: str
    changed_ms: int


class Found(NamedTuple):
    """The matches among the scanned jobs.

    Attributes:
        shown: The matches to display.
        targets: All matches.
        next: The cursor to continue from, if jobs remain.
        whole: True if no jobs remain to be scanned.
        tag: The tag that was looked up in the index, or "".
        tag_whole: True if all index entries for that tag were read.
        steps: The step that the query names, by the id of each displayed job.
        other_case: A tag or tenant that matched only because a search ignores case, or "".
        not_retryable: Why a retry would skip a match, by its id. In a search of all states, only for those displayed.
    """

    shown: tuple[JobRecord, ...]
    targets: tuple[Target, ...]
    scanned: int
    next: str
    whole: bool
    tag: str = ""
    tag_whole: bool = False
    steps: Mapping[str, StepView] = MappingProxyType({})
    other_case: str = ""
    not_retryable: Mapping[str, str] = MappingProxyType({})

    def checked_targets(self) -> tuple[Target, ...]:
        """Return the matches for a command. Raises InvalidArgument, since case may tell two customers apart."""
        if self.other_case:
            raise InvalidArgument(
                f"the search also finds jobs with {self.other_case!r}, which differs in case from "
                "what you typed: type it exactly, tick the jobs, or use the command line"
            )
        return self.targets


def find(
    context: PageContext,
    text: str,
    scan_max: int = SCAN_MAX,
    after: str = "",
    scan_s: float | None = None,
    skip: int = 0,
) -> Found:
    """Search for jobs, one search at a time. Users with the same query and visibility share the result.

    Args:
        context: The page's context.
        text: The query.
        scan_max: The maximum jobs to scan, over all states.
        after: The cursor from an earlier result.
        scan_s: The time limit, SCAN_S by default.
        skip: The number of leading matches to omit from `shown`.
    """
    key = ("found", text, scan_max, after, scan_s, skip, context.person.sees)
    return context.reads.get(key, lambda: _searcher(context, text)(after, scan_max, scan_s, skip))


def find_all(context: PageContext, text: str) -> Iterator[str]:
    """Return the ids of all matches, however many jobs there are. The first scan is done at once, others on demand."""
    search = _searcher(context, text)

    def ids(found: Found) -> Iterator[str]:
        seen: set[str] = set()  # a job may be in the index too, or move on to another state
        while True:
            yield from (one.id for one in found.targets if one.id not in seen)
            if found.whole:
                return
            seen.update(one.id for one in found.targets)
            found = search(found.next, SCAN_MAX, None, 0)

    return ids(search("", SCAN_MAX, None, 0))


def _searcher(context: PageContext, text: str) -> Callable[[str, int, float | None, int], Found]:
    """Check a query, and return a function that scans for it from a cursor. Raises QueueError."""
    query = Query.of(text)
    if query.state and query.state not in STATES:
        raise NotFound(
            f"there is no state {query.state[:60]!r}; there are {', '.join(STATES)}. For an argument of that name, "
            f"search for state={query.state[:60]}"
        )
    if "result" in query.conditions and not context.person.sees:
        raise InvalidArgument("your role may not see results, and so can't search by them")
    wanted = filter_of(query.conditions, context.client.store.store_now_ms)

    def search(after: str, scan_max: int, scan_s: float | None, skip: int) -> Found:
        with context.kept.searching:
            until_s = time.monotonic() + (SCAN_S if scan_s is None else scan_s)
            return _Search(context, query, wanted, scan_max, until_s, skip).run(after)

    return search


@dataclass(slots=True)
class _Search:
    """A search in progress."""

    context: PageContext
    query: Query
    wanted: JobFilter
    left: int
    until_s: float
    skip: int
    scanned: int = 0
    other_case: str = ""
    shown: list[JobRecord] = field(default_factory=list["JobRecord"])
    targets: dict[str, Target] = field(default_factory=dict[str, Target])
    steps: dict[str, StepView] = field(default_factory=dict[str, "StepView"])
    not_retryable: dict[str, str] = field(default_factory=dict[str, str])

    def run(self, after: str) -> Found:
        store, tag = self.context.client.store, ""
        marks = _marks_in(after, self.query) if after else _first_marks(store, self.query)
        if _INDEX in marks:
            tag, mark = _in_index(marks[_INDEX], self.query)
            self._scan(marks, _INDEX, _indexed(store, self.query, tag, mark, self.left), self.left)
        if _DEBOUNCED in marks and _INDEX not in marks:
            most = max(1, self.left // len(marks))
            self._scan(marks, _DEBOUNCED, _debounced(store, most, marks[_DEBOUNCED]), most)
        for _ in range(0 if _INDEX in marks else 2):  # the second pass gives unused budget to earlier states too
            self._share(marks)
        if not self.query.state and (failed := [job for job in self.shown if job.state is JobState.FAILED]):
            self.not_retryable = skip_reasons(store, failed)
        only_mark = marks.get(self.query.state) if len(marks) == 1 else None
        return Found(
            tuple(map(self.context.shown, self.shown)),
            tuple(self.targets.values()),
            self.scanned,
            only_mark or (_SEVERAL + urlencode(marks) if marks else ""),
            not marks,
            tag,
            bool(tag) and _INDEX not in marks,
            self.steps,
            self.other_case,
            self.not_retryable,
        )

    def _share(self, marks: dict[str, str]) -> None:
        """Divide the scan budget among the states that have more jobs."""
        states = [name for name in marks if name not in {_INDEX, _DEBOUNCED}]
        for number, name in enumerate(states):
            most = -(-self.left // (len(states) - number))
            if most <= 0 or (self.scanned and time.monotonic() > self.until_s):
                return
            self._scan(
                marks, name, job_slices(self.context, STATES.get(name), self.query.queue, most, marks[name]), most
            )

    def _scan(
        self, marks: dict[str, str], name: str, slices: Iterator[tuple[Sequence[JobRecord], str]], most: int
    ) -> None:
        """Scan about `most` jobs, then update the source's cursor, or remove it at the end."""
        query, scanned, marks[name] = self.query, 0, ""
        is_covered = name not in {_INDEX, _DEBOUNCED}
        for jobs, cursor in slices:
            scanned += len(jobs)
            self._keep([job for job in jobs if (is_covered or query.covers(job)) and query.matches(self.context, job)])
            marks[name] = cursor
            if not cursor or scanned >= most or time.monotonic() > self.until_s:
                break
        if not marks[name]:
            del marks[name]
        self.left, self.scanned = self.left - scanned, self.scanned + scanned

    def _keep(self, jobs: Sequence[JobRecord]) -> None:
        store, masks = self.context.client.store, self.context.person.masks
        matches = list(matching(store, self.wanted, jobs, lambda step: step.preview(masks=masks)))
        if matches and self.query.state == "failed":
            self.not_retryable |= skip_reasons(store, [match.job for match in matches])
        for job, step in matches:
            if job.id not in self.targets:
                if self.skip <= len(self.targets) < self.skip + SHOWN_MAX:
                    self.shown.append(job)
                    self.steps |= {job.id: step} if step else {}
                self.targets[job.id] = Target(job.id, changed_ms(job))
                self.other_case = self.other_case or self.query.other_case_in(job)


def _first_marks(store: JobStore, query: Query) -> dict[str, str]:
    """Return the initial cursors.

    The index is used for the first term that it has jobs for, or for an explicit tag if the index is in use at all.
    """
    states = {name: "" for name in STATES if query.state in {"", name}}
    if not query.state and count_jobs(store, STATES.values(), None) < SCAN_MAX:
        states = {_ANY_STATE: ""}  # with more, each state gets a share, or completed jobs would hide the few failed
    if query.searches and query.state in {"", "delayed"} and debounce.records_from(store, 0, 0, 1)[1]:
        states[_DEBOUNCED] = ""
    tagged = {query.as_tags[term] for term in query.terms if term.key == "tag"}
    for number, tag in enumerate(query.tags):
        if tags.in_use(store) if tag in tagged else tags.read(store, tag, tags.Mark(), 1)[0]:
            return {_INDEX: _index_text(number, tags.Mark()), **states}
    return states


def _marks_in(after: str, query: Query) -> dict[str, str]:
    """Parse the cursors from a URL. Raises InvalidArgument."""
    marks = dict(parse_qsl(after[1:], keep_blank_values=True)) if after.startswith(_SEVERAL) else {query.state: after}
    if not all(
        name in {_INDEX, _DEBOUNCED} or (name in {*STATES, _ANY_STATE} and query.state in {"", name}) for name in marks
    ):
        raise InvalidArgument(f"invalid page cursor {after[:60]!r}")
    return marks


def _index_text(number: int, mark: tags.Mark) -> str:
    return f"{number}.{mark.position}.{mark.passed}"


def _in_index(text: str, query: Query) -> tuple[str, tags.Mark]:
    """Parse an index cursor. Raises InvalidArgument."""
    match = _INDEX_CURSOR.fullmatch(text)
    if match is None or int(match[1]) >= len(query.tags) or abs(int(match[2])) > NUMBER_MAX:
        raise InvalidArgument(f"invalid page cursor {text[:60]!r}")
    return query.tags[int(match[1])], tags.Mark(int(match[2]), int(match[3]))


def _indexed(
    store: JobStore,
    query: Query,
    tag: str,
    mark: tags.Mark | None,
    most: int,
) -> Iterator[tuple[Sequence[JobRecord], str]]:
    """Yield batches of a tag's jobs, newest first, each with the next cursor."""
    for _ in range(_READS_MAX):
        if mark is None or most <= 0:
            return
        ids, mark = tags.read(store, tag, mark, min(SLICE, most))
        records = records_by_id(store, ids)
        most -= len(records)
        yield (
            [records[job_id] for job_id in ids if job_id in records],
            "" if mark is None else _index_text(query.tags.index(tag), mark),
        )


def _debounced(store: JobStore, most: int, after: str) -> Iterator[tuple[Sequence[JobRecord], str]]:
    """Yield batches of debounced jobs, each with the next cursor. Raises InvalidArgument."""
    if (match := _DEBOUNCED_CURSOR.fullmatch(after or "0.0")) is None:
        raise InvalidArgument(f"invalid page cursor {after[:60]!r}")
    mark: tuple[int, int] | None = int(match[1]), int(match[2])
    while mark is not None:
        jobs, mark = debounce.records_from(store, *mark, min(SLICE, most))
        yield jobs, "" if mark is None else f"{mark[0]}.{mark[1]}"


def job_slices(
    context: PageContext,
    state: JobState | None,
    queue: str | None,
    most: int,
    after: str,
) -> Iterator[tuple[Sequence[JobRecord], str]]:
    """Return batches of jobs with their cursors, in the state's own order if it has one, else newest first."""
    size, store = min(SLICE, most), context.client.store
    if state is JobState.READY and queue is None:
        return _by_queue(store, [one.queue for one in context.now.status.queues if one.ready], most, after)
    if state is None:  # fewer reads, since Redis goes through all ids for each
        size = min(4 * SLICE, most)
    elif state in _ORDERED:
        return _in_order(store, state, queue, size, mark_of(after))
    return scan_newest(store, state, queue, size, after or None)


def _by_queue(
    store: JobStore,
    queues: Sequence[str],
    most: int,
    after: str,
) -> Iterator[tuple[Sequence[JobRecord], str]]:
    """Yield ready jobs queue by queue: no index spans queues, and there may be millions."""
    position, _, first = after.partition("@")
    mark, left = mark_of(position), most
    for number, queue in enumerate(queues):
        if queue < first or left <= 0:
            continue
        following = f"@{queues[number + 1]}" if number + 1 < len(queues) else ""
        mark = mark if queue == first else None
        while left > 0:
            page = store.in_order(JobState.READY, queue, min(SLICE, left), mark)
            mark, left = page.next, left - len(page.jobs)
            yield page.jobs, following if mark is None else f"{mark_text(mark)}@{queue}"
            if mark is None:
                break


def _in_order(
    store: JobStore,
    state: JobState,
    queue: str | None,
    size: int,
    mark: PageMark | None,
) -> Iterator[tuple[Sequence[JobRecord], str]]:
    while True:
        page = page_in_state(store, state, queue, size, mark)
        mark = page.next
        yield page.jobs, "" if mark is None else mark_text(mark)
        if mark is None:
            return


def mark_text(mark: PageMark) -> str:
    """Encode a cursor for a URL. The wait list's name is in hex: a key or tenant may contain any separator."""
    return f"{mark.position}.{mark.ref}.{mark.list_name.encode().hex()}".rstrip(".")


def mark_of(text: str) -> PageMark | None:
    """Parse a cursor from a URL. Raises InvalidArgument."""
    if not text:
        return None
    position, _, rest = text.partition(".")
    ref, _, wait_list = rest.partition(".")
    with suppress(ValueError):
        mark = PageMark(int(position), int(ref), bytes.fromhex(wait_list).decode())
        if len(mark.list_name) <= LIST_NAME_MAX and "\0" not in mark.list_name:
            return mark
    raise InvalidArgument(f"invalid page cursor {text[:60]!r}")
