"""The context of a page request: user, time zone, cached reads and links."""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self
from urllib.parse import unquote, urlencode
from zoneinfo import ZoneInfo

from callboard.core.errors import QueueError
from callboard.core.monitoring.rollups import HOUR, SCALES
from callboard.core.monitoring.throughput import BARS_MIN
from callboard.reads.masks import Masks
from callboard.web.job_texts import CALL_MAX, line_of
from callboard.web.redaction import HIDDEN, redacted
from callboard.web.request_origin import RequestOrigin
from callboard.web.snapshot import Snapshot, read_snapshot

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from datetime import tzinfo

    from starlette.requests import Request

    from callboard.client import Client
    from callboard.core.messages import Done, Message
    from callboard.core.monitoring.rollups import Period, Scale
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord
    from callboard.web.access import Person, Role
    from callboard.web.bulk import Tasks
    from callboard.web.failed import Group
    from callboard.web.job_texts import Line
    from callboard.web.reads import Round
    from callboard.web.snapshot import Kept

_ZONE_MAX: Final = 64
_HALF_YEAR_MS: Final = 183 * 86_400_000


class Links:
    """A builder of page URLs under the application's mount point."""

    def __init__(self, root: str) -> None:
        """Use `root`, the mount point's absolute or relative path without a trailing slash."""
        self.root = root

    @classmethod
    def of(cls, request: Request) -> Self:
        """Return the links for a request's mount point."""
        return cls(RequestOrigin.of(request.scope).root)

    def page(self, name: str, /, **query: Any) -> str:
        """Return a page's URL. The overview's name is empty."""
        return f"{self.root}/{name}" + (f"?{urlencode(query)}" if query else "")

    def queue(self, name: str) -> str:
        """Return a queue's URL."""
        return self.page("queue", name=name)

    def job(self, job_id: str) -> str:
        """Return a job's URL."""
        return self.page("job", id=job_id)

    def flow(self, flow_id: str, **query: Any) -> str:
        """Return a workflow's URL."""
        return self.page("workflow", id=flow_id, **query)


class Times:
    """A formatter of times in the user's zone.

    Attributes:
        is_local: True if the browser sent a known zone. Otherwise times are in UTC.
    """

    def __init__(self, name: str) -> None:
        self._zone: tzinfo
        try:  # not cron.zone, which scans all zones for a suggestion: this runs every two seconds
            self._zone, self.name, self.is_local = ZoneInfo(name), name, True
        except KeyError, ValueError, OSError:
            self._zone, self.name, self.is_local = UTC, "UTC", False

    @classmethod
    def of(cls, request: Request) -> Self:
        """Read the zone from the URL-encoded cookie that the script sets."""
        return cls(unquote(request.cookies.get("callboard_zone", ""))[:_ZONE_MAX])

    def at(self, ms: float, form: str = "%H:%M") -> str:
        """Format a time, or return "?" if it is out of range."""
        try:
            return datetime.fromtimestamp(ms / 1000, self._zone).strftime(form)
        except OverflowError, ValueError, OSError:
            return "?"

    def day(self, ms: int, now_ms: int) -> str:
        """Format a time, with its date unless that is today."""
        date = self.at(ms, "%F")
        if date in ("?", self.at(now_ms, "%F")):
            return self.at(ms)
        rest = "%b %Y, %H:%M" if abs(ms - now_ms) > _HALF_YEAR_MS else "%b, %H:%M"
        return f"{self.at(ms, '%a')} {int(self.at(ms, '%d'))} {self.at(ms, rest)}"


@dataclass(frozen=True, slots=True)
class PageContext:
    """The context of one page request."""

    client: Client
    reads: Round
    kept: Kept
    tasks: Tasks
    person: Person
    times: Times
    to: Links
    query: Mapping[str, str]

    @property
    def now(self) -> Snapshot:
        """The cluster snapshot that all viewers share, with its failures redacted for this user."""
        now = self.reads.get("snapshot", lambda: read_snapshot(self.client, self.kept))
        return now if self.person.sees else replace(now, failed=now.failed.redacted())

    def read[*Arguments, T](self, function: Callable[[JobStore, *Arguments], T], *arguments: *Arguments) -> T:
        """Return `function(store, *arguments)`, which is called once for all viewers."""
        return self.reads.get((function, *arguments), lambda: function(self.client.store, *arguments))

    def when(self, ms: int) -> str:
        """Format a time in the user's zone, with its date unless that is today."""
        return self.times.day(ms, self.now.now_ms)

    def exactly(self, ms: int) -> str:
        """Format a time as `when` does, with its seconds."""
        return self.when(ms) + self.times.at(ms, ":%S")

    def order(self, message: Message) -> Done:
        """Run an admin command on behalf of the user. Raises QueueError."""
        return self.client.order(message, by=self.person.name)

    @property
    def masks(self) -> Masks:
        """The mask over secrets."""
        return Masks(self.person.masks, partial(self.kept.task_names.get, self.client.job_spec))

    def shown(self, record: JobRecord) -> JobRecord:
        """Return the job redacted for this user. Pages must render only such records."""
        return self.masks.masked(record) if self.person.sees else redacted(record)

    def line(self, record: JobRecord, remark: str = "", limit: int = CALL_MAX) -> Line:
        """Format a job on one line, redacted for this user."""
        line = line_of(self.shown(record), remark, limit)
        return line if self.person.sees else line._replace(arguments=HIDDEN)

    def message(self, group: Group) -> str:
        """Return a failure group's error message, if the user may see it."""
        return self.masks.text(group.known.message) if self.person.sees else f"({HIDDEN})"

    def may(self, role: Role) -> bool:
        """Return True if the user has at least this role."""
        return self.person.role >= role


def scale_of(context: PageContext) -> Scale:
    """Return the scale that the URL's `span` names: day, week, or otherwise hour."""
    return SCALES.get(context.query.get("span", ""), HOUR)


def period_of(context: PageContext, scale: Scale | None = None, last: int | None = None) -> Period:
    """Read a period, by default at the URL's scale and up to the last complete minute. Raises StoreUnavailable."""
    return context.read(context.kept.periods.read, scale or scale_of(context), last)


def since_first_step(period: Period) -> Period:
    """Return a period without the steps before its first statistics, so that a young cluster fills its charts."""
    first = next(
        (
            at
            for at, pair in enumerate(zip(period.steps, period.before, strict=True))
            if any(one.minutes for one in pair)
        ),
        0,
    )
    steps = max(BARS_MIN, period.scale.steps - first)
    return replace(
        period, scale=period.scale._replace(steps=steps), steps=period.steps[-steps:], before=period.before[-steps:]
    )


def node_events(context: PageContext, *, job: str = "", event: str = "", last: int) -> list[tuple[int, dict[str, Any]]]:
    """Return the matching events that the nodes still retain, each with its time in milliseconds."""
    try:
        return [
            (round(datetime.fromisoformat(str(one["time"])).timestamp() * 1_000), one)
            for one in context.client.events(job=job, event=event, last=last)
        ]
    except QueueError:  # no node can be reached
        return []
