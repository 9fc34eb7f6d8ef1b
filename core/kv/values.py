"""Notes, and what is asked and ordered of them. A store knows the meaning of no kind."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.lifecycle import Event
    from callboard.core.records import JobChange, JobState, NewJob, Token

ABSENT: Final = 0
"""The version of a note that is not there."""
NUMBER_MAX: Final = (1 << 53) - 1
"""Of versions and places, and of places below zero: Lua counts exactly up to here."""
KIND_MAX: Final = 32
LINE_MAX: Final = 320
ID_MAX: Final = 400
"""Characters; a line of jobs is no longer. Together they fit into one index of MariaDB."""


class KvEntry(NamedTuple):
    """A row beside the jobs. Its kind and id name it; it stands in a line of its kind, at a place.

    Attributes:
        version: another one after each write, and never one that it had, even if it was dropped meanwhile. Versions
            have no order.
    """

    id: str
    version: int
    line: str
    place: int
    data: bytes


# Reading --------------------------------------------------------------------------------------------------------------


class ByIds(NamedTuple):
    """Notes by id, in any order, each once; those that are not there are left out."""

    kind: str
    ids: Sequence[str]


class InList(NamedTuple):
    """The first notes of a line, by place and then by id.

    Attributes:
        first: the lowest place that counts.
        last: the highest one; None: the store's time, so these are the notes that are due.
    """

    kind: str
    line: str = ""
    limit: int = 1 << 30
    first: int = -NUMBER_MAX
    last: int | None = NUMBER_MAX


Ask = ByIds | InList


class Found(NamedTuple):
    """What one read found.

    Attributes:
        now_ms: the store's time.
        notes: for each that was asked for.
        news: oldest first. What a workflow's job returned is not among their data: see `AckChanges`.
        lengths: by line; no line is empty.
    """

    now_ms: int
    notes: tuple[tuple[KvEntry, ...], ...]
    news: tuple[JobChange, ...]
    lengths: Mapping[str, int]


# Writing --------------------------------------------------------------------------------------------------------------


class Expect(NamedTuple):
    """A condition: the note has this version, or with ABSENT it is not there.

    Attributes:
        unexpired: and its place is an instant that the store's time has not reached.
    """

    kind: str
    id: str
    version: int
    unexpired: bool = False


class AckChanges(NamedTuple):
    """Data that the store has already, and that need not travel: those of news which the change hears."""

    n: int


class Put(NamedTuple):
    """Write a note.

    Attributes:
        data: None: they stay, and only a note that is there is moved.
        from_now: the place is the store's time, and so many ms.
    """

    kind: str
    id: str
    data: bytes | AckChanges | None
    line: str = ""
    place: int = 0
    from_now: bool = False


class Drop(NamedTuple):
    """Remove a note, if it is there."""

    kind: str
    id: str


class Sweep(NamedTuple):
    """Remove the notes of a line up to a place, before the act's other writes.

    Attributes:
        prefix: of all lines that begin so.
    """

    kind: str
    line: str = ""
    last: int = NUMBER_MAX
    prefix: bool = False


class Move(NamedTuple):
    """An event of the lifecycle for a job that does not run. Nothing happens where the table has no such row.

    Attributes:
        error: msgpack of an ErrorRecord, for events that set one.
        needed: if nothing would happen, the whole change is left out.
        stops: the node of a job that runs is asked to stop it.
        leaves: for LET_IN and STAND_BACK of a job that is waiting: nothing happens unless it stands in this line.
        line, place: where STAND_BACK puts it. For LET_IN, a place is the past instant since which it counts as due.
    """

    job_id: str
    event: Event
    delay_s: float = 0.0
    error: bytes | None = None
    needed: bool = False
    stops: bool = False
    leaves: str = ""
    line: str = ""
    place: int = 0


class Change(NamedTuple):
    """What is carried out whole, if all its conditions hold, or not at all.

    Attributes:
        writes: in any order.
        expects: conditions.
        hears: numbers of news, which are over with it. A condition: all are there.
        moves: of jobs.
        tells: news for the leader: an id, a state, data.
        jobs: are pushed, as by `push`.
        fresh: the act raises Conflict where the store knows one of the jobs that it pushes.
        run: a condition: the job of this id runs, under this token. Notes that go with that job may be put.
        unless_news_of: a condition: of this workflow there are no news but those that it hears.
        owner: a condition: the store has the job of this id, in whatever state. Notes that go with it may be put.
        rings: topics, see `JobStore.listen`.
    """

    writes: Sequence[Put | Drop | Sweep] = ()
    expects: Sequence[Expect] = ()
    hears: Sequence[int] = ()
    moves: Sequence[Move] = ()
    tells: Sequence[tuple[str, JobState, bytes | None]] = ()
    jobs: Sequence[NewJob] = ()
    fresh: bool = False
    run: tuple[str, Token] | None = None
    unless_news_of: str = ""
    rings: Sequence[str] = ()
    owner: str = ""


class WriteResult(NamedTuple):
    """What an act did.

    Attributes:
        done: for each change, whether it was carried out.
        version: of each note that it has put.
        now_ms: the store's time.
        ready: jobs that its moves made ready.
    """

    done: tuple[bool, ...]
    version: int
    now_ms: int
    ready: int = 0
