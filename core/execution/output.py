"""Storage of a job's printed output: its last lines, over all attempts, in one key-value entry with its runs' usage.

The entry has the kind `data`, which is encrypted, and deleted with its job.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError, Unsealed
from callboard.core.execution.usage import Usage, merged, usage_in
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import ABSENT, ByIds, Change, Expect, Put
from callboard.core.text.printable import count, storable, truncated

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry

LINES_MAX: Final = 500
KEPT_MAX_BYTES: Final = 32 << 10
"""The limits per job. The newest lines that fit both are retained."""
LINE_MAX: Final = 2_000
"""The maximum characters per line. Longer lines are truncated."""
DROPPED: Final = "dropped"
"""The stream of a marker line, inserted where output was dropped because the job printed too fast."""
_BESIDE_BYTES: Final = 24  # a line's overhead beyond its text


class Line(NamedTuple):
    """A line that a job printed.

    Attributes:
        at_ms: The time on its node's clock.
        attempt: The job's attempt number, from 1.
        stream: "stdout", "stderr" or DROPPED.
    """

    at_ms: int
    attempt: int
    stream: str
    text: str

    @property
    def size_bytes(self) -> int:
        """An upper bound on its stored size."""
        return len(self.text.encode()) + _BESIDE_BYTES


class Printed(NamedTuple):
    """A job's retained output.

    Attributes:
        earlier: The number of older lines that were discarded.
        unreadable: The reason why a stored entry gave no lines.
        usage: The processes of its runs.
    """

    lines: Sequence[Line] = ()
    earlier: int = 0
    unreadable: str = ""
    usage: Sequence[Usage] = ()


def lines_of(at_ms: int, attempt: int, event: str, fields: Mapping[str, object]) -> list[Line]:
    """Convert a worker process's event to size-limited lines. An event that is not output has none."""
    text, dropped = fields.get("line"), fields.get("lines")
    if event == "job.output" and isinstance(text, str):
        stream = "stderr" if fields.get("stream") == "stderr" else "stdout"
        return [Line(at_ms, attempt, stream, storable(truncated(line, LINE_MAX))) for line in text.split("\n")]
    if event == "job.output_dropped" and isinstance(dropped, int):
        return [Line(at_ms, attempt, DROPPED, f"{count(dropped, 'line')} came too fast to be kept")]
    return []


def newest(lines: Sequence[Line], earlier: int) -> Printed:
    """Return the last lines that fit a job's limits."""
    room_bytes, kept = KEPT_MAX_BYTES, 0
    for line in reversed(lines[-LINES_MAX:]):
        room_bytes -= line.size_bytes
        if room_bytes < 0:
            break
        kept += 1
    return Printed(lines[len(lines) - kept :], earlier + len(lines) - kept)


def read(store: KvStore, job_id: str) -> Printed:
    """Return a job's output, which is empty if it printed nothing or is gone."""
    (found,) = store.read_entries([ByIds(DATA, [_id(job_id)])]).entries
    return _printed_in(found[0]) if found else Printed()


def keep(store: KvStore, new: Mapping[str, Printed]) -> list[str]:
    """Append output lines to these jobs, with one read and one write. Idempotent.

    Returns:
        The jobs for which nothing was written, because they are gone or another node wrote concurrently.
    """
    (found,) = store.read_entries([ByIds(DATA, [_id(job_id) for job_id in new])]).entries
    entries = {entry.id: entry for entry in found}
    done = store.apply_changes([_change(job_id, more, entries.get(_id(job_id))) for job_id, more in new.items()]).done
    return [job_id for job_id, written in zip(new, done, strict=True) if not written]


def _change(job_id: str, more: Printed, entry: KvEntry | None) -> Change:
    before = Printed() if entry is None else _printed_in(entry)
    known = set(before.lines)  # deduplicates a retried write; timestamps make lines unique
    lines = sorted([*before.lines, *(line for line in more.lines if line not in known)], key=lambda line: line.at_ms)
    after = newest(lines, before.earlier + more.earlier)
    data = encode([after.earlier, after.lines, merged([*before.usage, *more.usage])], what="a job's output", flat=True)
    return Change(
        [Put(DATA, _id(job_id), data, job_id)],
        [Expect(DATA, _id(job_id), ABSENT if entry is None else entry.version)],
        owner=job_id,
    )


def _id(job_id: str) -> str:
    return f"output {job_id}"


def _printed_in(entry: KvEntry) -> Printed:
    try:
        found: Any = decode(entry.data, max_bytes=2 * KEPT_MAX_BYTES)
    except Unsealed as error:
        return Printed(unreadable=f"it is {error.message}")
    except CodecError:
        found = None
    match found:
        case [int(earlier), [*rows], *more] if None not in (lines := [_line_in(row) for row in rows]):
            return Printed(
                [line for line in lines if line is not None], max(0, min(earlier, 1 << 53)), usage=_usage_in(more)
            )
        case _:
            return Printed(unreadable="another program has written it")


def _usage_in(fields: list[Any]) -> tuple[Usage, ...]:
    match fields:
        case [[*rows], *_]:
            return tuple(filter(None, map(usage_in, rows)))
        case _:
            return ()


def _line_in(row: object) -> Line | None:
    match row:
        case [int(at_ms), int(attempt), str(stream), str(text), *_] if 0 <= at_ms < 1 << 47:
            return Line(at_ms, attempt, stream, text)
        case _:
            return None
