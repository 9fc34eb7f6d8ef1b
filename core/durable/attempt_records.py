"""The record of a step's attempt, for people: its times, its error, and details of the call. No replay depends on it.

It begins like a `Begun`, so the completion time is read alike from both.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.records import ErrorRecord

CANCELLED: Final = "Cancelled"
"""The kind of error of an attempt that the job itself has cancelled, such as the loser of a race."""


class CallDetails(NamedTuple):
    """The facts about a call beyond its name and result.

    Attributes:
        arguments: Their short form.
        kind: For an agent's step: model, tool, or agent for any other.
        label: A name for people.
    """

    arguments: dict[str, Any] | None = None
    kind: str = ""
    label: str = ""
    model: str = ""
    input_tokens: int = 0
    output_tokens: int = 0


NO_DETAILS: Final = CallDetails()


class AttemptRecord(NamedTuple):
    """One call of a step's function.

    Attributes:
        duration_ms: None if only the end is stored.
        number: That of a failed attempt among the step's, from 1.
    """

    ended_ms: int
    duration_ms: int | None = None
    details: CallDetails = NO_DETAILS
    number: int = 0
    error: ErrorRecord | None = None

    @property
    def started_ms(self) -> int:
        """Its start, or its end if the start is unknown."""
        return self.ended_ms - (self.duration_ms or 0)

    def pack(self) -> bytes:
        """Encode the record. That of a plain step is its completion time and one more number."""
        fields: list[object] = [self.ended_ms, None, "", self.duration_ms]
        if self.error is not None:
            fields += [list(self.details), self.number, *self.error]
        elif self.details is not NO_DETAILS:
            fields.append(list(self.details))
        return encode(fields, flat=True)


def attempt_in(data: bytes) -> AttemptRecord:
    """Decode a record. Raises CodecError."""
    found: Any = decode(data)
    match found:
        case [int(ended_ms), _, _, int(duration_ms), details, int(number), str(kind), str(message), str(trace), *_]:
            return AttemptRecord(ended_ms, duration_ms, _details_in(details), number, ErrorRecord(kind, message, trace))
        case [int(ended_ms), _, _, int(duration_ms), *more]:
            return AttemptRecord(ended_ms, duration_ms, _details_in(more[0]) if more else NO_DETAILS)
        case [int(ended_ms), *_]:
            return AttemptRecord(ended_ms)
        case _:
            raise CodecError("a step's record can't be read: another program has written it")


def _details_in(found: Any) -> CallDetails:
    match found:
        case [dict() | None, str(), str(), str(), int(), int(), *_]:
            return CallDetails(*found[: len(NO_DETAILS)])
        case _:
            raise CodecError("a step's details can't be read: another program has written them")
