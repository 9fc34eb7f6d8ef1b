"""Jobs as lines of text."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.body import read_body
from callboard.core.codec import is_deep
from callboard.core.errors import CodecError, Unsealed
from callboard.core.monitoring.job_waits import attempts_begun
from callboard.core.monitoring.state_names import state_name
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.text.printable import json_text, truncated

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.records import JobRecord

CALL_MAX: Final = 300
"""The maximum characters of a job's arguments on one line."""


class Line(NamedTuple):
    """A job on one line.

    Attributes:
        arguments: The arguments as written in a call.
        remark: A remark at the end of the line.
    """

    id: str
    name: str
    arguments: str
    state: str
    remark: str = ""


def value_text(value: Any, limit: int) -> str:
    """Format a value as JSON, truncated to about `limit` characters."""
    if isinstance(value, (str, bytes)):
        return json_text(value[:limit])  # truncate first, to avoid encoding a megabyte
    return "(nested too deeply)" if is_deep(value) else json_text(value)[:limit]


def arguments_text(arguments: Mapping[str, Any], limit: int = CALL_MAX) -> str:
    """Format arguments as in a call, truncated to `limit` characters."""
    parts: list[str] = []
    room = limit
    for name, value in arguments.items():
        parts.append(f"{name}={value_text(value, room)}")
        room -= len(parts[-1])
        if room <= 0:
            break
    return truncated(", ".join(parts), limit)


def attempts_text(record: JobRecord) -> str:
    """Format a job's attempts, such as `2 of 6`. The store doesn't know a limit that is left to the node."""
    return f"{attempts_begun(record):,}" + ("" if record.max_attempts is None else f" of {record.max_attempts:,}")


def line_of(record: JobRecord, remark: str = "", limit: int = CALL_MAX) -> Line:
    """Format a job on one line. Unreadable arguments are replaced by the reason."""
    try:
        arguments = arguments_text(read_body(record.body).arguments, limit)
    except Unsealed:
        arguments = "encrypted"
    except CodecError:
        arguments = "unreadable"
    name = "workflow" if record.name == FLOW_NAME else record.name
    return Line(record.id, name, arguments, state_name(record), remark)
