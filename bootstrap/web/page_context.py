"""What a page is made of: who looks, when and where he is, what was read, and the ways to other pages."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self
from urllib.parse import unquote, urlencode
from zoneinfo import ZoneInfo

from callboard.web.job_texts import CALL_MAX, line_of
from callboard.web.redaction import HIDDEN, Masks, veiled
from callboard.web.request_origin import RequestOrigin
from callboard.web.snapshot import Snapshot, read_snapshot

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from datetime import tzinfo

    from starlette.requests import Request

    from callboard.client import Client
    from callboard.core.messages import Message
    from callboard.core.records import JobRecord
    from callboard.web.access import Person, Role
    from callboard.web.bulk import Tasks
    from callboard.web.failed import Group
    from callboard.web.job_texts import Line
    from callboard.web.reads import Round
    from callboard.web.snapshot import Kept

_ZONE_MAX: Final = 64


class Links:
    """Ways to pages, below the place where the application is mounted."""

    def __init__(self, root: str) -> None:
        """`root`: the path of that place, without a slash at its end, or the way there."""
        self.root = root

    @classmethod
    def of(cls, request: Request) -> Self:
        """Where the application is mounted that has this request."""
        return cls(RequestOrigin.of(request.scope).root)

    def page(self, name: str, /, **query: Any) -> str:
        """A page by its name; the board's is empty."""
        return f"{self.root}/{name}" + (f"?{urlencode(query)}" if query else "")

    def queue(self, name: str) -> str:
        """A queue's page."""
        return self.page("queue", name=name)

    def job(self, job_id: str) -> str:
        """A job's page."""
        return self.page("job", id=job_id)

    def flow(self, flow_id: str, **query: Any) -> str:
        """A workflow's page."""
        return self.page("workflow", id=flow_id, **query)


class Times:
    """Instants as the clock of who looks has them.

    Attributes:
        is_his: his browser named a zone that is known here; else they are in UTC.
    """

    def __init__(self, name: str) -> None:
        """`name`: of the time zone, as the browser said it."""
        self._zone: tzinfo
        try:  # not by cron.zone, which goes through all zones for a hint: this is asked every two seconds
            self._zone, self.name, self.is_his = ZoneInfo(name), name, True
        except (KeyError, ValueError, OSError):
            self._zone, self.name, self.is_his = UTC, "UTC", False

    @classmethod
    def of(cls, request: Request) -> Self:
        """By the cookie that the pages' script writes, in which a slash is %2F."""
        return cls(unquote(request.cookies.get("callboard_zone", ""))[:_ZONE_MAX])

    def at(self, ms: float, form: str = "%H:%M") -> str:
        """An instant; a question mark for one that no calendar has."""
        try:
            return datetime.fromtimestamp(ms / 1000, self._zone).strftime(form)
        except (OverflowError, ValueError, OSError):
            return "?"

    def day(self, ms: int, now_ms: int) -> str:
        """The time, with its day where that is another one than today."""
        date = self.at(ms, "%F")
        if date in ("?", self.at(now_ms, "%F")):
            return self.at(ms)
        return f"{self.at(ms, '%a')} {int(self.at(ms, '%d'))} {self.at(ms, '%b, %H:%M')}"


@dataclass(frozen=True, slots=True)
class PageContext:
    """One look at a page."""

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
        """The cluster, as everybody sees it."""
        return self.reads.get("snapshot", lambda: read_snapshot(self.client, self.kept))

    def order(self, message: Message) -> None:
        """Give an order in his name. Raises QueueError."""
        self.client.order(message, by=self.person.name)

    def many(self, title: str, orders: Sequence[tuple[Message, int]]) -> None:
        """Give orders in his name, each with the number of its jobs; one about a single job is refused as any is."""
        if len(orders) == 1 and orders[0][1] == 1:
            self.order(orders[0][0])
        elif orders:
            self.tasks.start(title, self.person.name, orders)

    @property
    def masks(self) -> Masks:
        """The redaction of secret arguments."""
        return Masks(self.person.masks, partial(self.kept.task_names.get, self.client))

    def shown(self, record: JobRecord) -> JobRecord:
        """A job as he may see it. Pages draw no other one."""
        return self.masks.masked(record) if self.person.sees else veiled(record)

    def line(self, record: JobRecord, note: str = "", limit: int = CALL_MAX) -> Line:
        """A job on one line, as he may see it."""
        line = line_of(self.shown(record), note, limit)
        return line if self.person.sees else line._replace(arguments=HIDDEN)

    def message(self, group: Group) -> str:
        """What failed jobs said."""
        return group.known.message if self.person.sees else f"({HIDDEN})"

    def may(self, role: Role) -> bool:
        """Whether he may do what this role may."""
        return self.person.role >= role
