"""Durable steps: their interface, and the encoding of their results for later attempts.

The format is that of `result.py`. A value that is not plain data carries its type's name, which restores it together
with the annotation of the step's function.
"""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, Any, Final, Literal, Protocol

from callboard.core.codec import decode, encode
from callboard.core.definitions.annotations import returned_by
from callboard.core.errors import CodecError, InvalidArgument, PermanentError, Unserialisable
from callboard.core.execution.result import encode_returned, packed_in

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence

HISTORY_MAX_BYTES: Final = 256 << 10
"""The maximum size of one page of a job's durable history."""
OURS: Final = "\0"
"""The prefix of history entries that are not step results."""
ADDED: Final = f"{OURS}added "
"""The prefix of entries that record a job's additions to its workflow."""
_SMALL_PAGES: Final = f"{OURS}small pages"
"""An entry without meaning that a stored page may have. It is the only one whose value may be True, and not bytes."""
_NAME_MAX: Final = 200
_NAMES_SHOWN: Final = 5

Verb = Literal["sleep", "receive", "run", "wait_first", "compensate", "take", "take_many"]
Primitive = Literal["step", "sleep", "event", "run", "first", "undo", "take"]
PRIMITIVE_OF: Final[dict[Verb, Primitive]] = {
    "sleep": "sleep",
    "receive": "event",
    "run": "run",
    "wait_first": "first",
    "compensate": "undo",
    "take": "take",
    "take_many": "take",
}


class WaitKind(IntEnum):
    """The kind of a job's wait. The numbers are stored, so they never change."""

    TIME = 0
    EVENT = 1
    JOB = 2
    MESSAGE = 3


AS_EVENTS: Final = {WaitKind.MESSAGE: f"{OURS}take "}
"""The kinds that are stored as an EVENT with this prefix to its name, so that the leader wakes the job as for one."""


class FlowOfRun(Protocol):
    """The workflow that a running job belongs to; see `JobContext.workflow`."""

    id: str

    def add(self, name: str, jobs: Any, **options: Any) -> None:
        """Add a step that begins now."""
        ...


class Steps(Protocol):
    """The implementation of a job's steps and waits; see `JobContext.step`."""

    def wait(self, verb: Verb, name: str, *args: Any) -> Any:
        """Perform the `JobContext` method that `verb` names."""
        ...

    def wait_async(self, verb: Verb, name: str, *args: Any) -> Coroutine[Any, Any, Any]:
        """Do the same in an event loop."""
        ...

    def call(self, name: str, function: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """Return the function's result, from this attempt or an earlier one."""
        ...

    def acall(
        self, name: str, function: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]
    ) -> Coroutine[Any, Any, Any]:
        """Do the same for a coroutine function."""
        ...

    def reply(self, name: str) -> tuple[str, str] | None:
        """Return the sender and the reason of an event that the job has received."""
        ...

    def continue_as_new(self) -> None:
        """Have a new reader follow this job."""
        ...

    def check_policy(self, policy: object, function: str, *, in_transaction: bool) -> None:
        """Report the call of a `@callboard.step` function, unless it is the current step."""
        ...

    def emit(self, value: object) -> None:
        """Add a piece to the job's stream."""
        ...

    async def aemit(self, value: object) -> None:
        """Do the same in an event loop."""
        ...

    def publish(self, name: str, value: object) -> None:
        """Set a value that `queue.query` reads."""
        ...

    def state(self) -> dict[str, Any]:
        """Return the state of the job's serial key."""
        ...

    def workflow(self, queue: str) -> FlowOfRun:
        """Return the workflow that the job belongs to."""
        ...


def step_name(name: object) -> str:
    """Validate and return a step's name. Raises InvalidArgument."""
    if not isinstance(name, str) or not 0 < len(name) <= _NAME_MAX or name.startswith(OURS):
        raise InvalidArgument(f"a step's name is a text of 1 to {_NAME_MAX} characters, not {name!r}"[:300])
    return name


def encode_step(name: str, function: Callable[..., Any], value: object) -> bytes:
    """Encode a step's result, of any size. Raises Unserialisable."""
    what, annotation = f"what step {name!r} returned", returned_by(function)
    try:
        return encode_returned(value, annotation, what=what)
    except Unserialisable as error:
        from callboard.core.definitions.typed_values import as_itself  # noqa: PLC0415 - imported lazily

        kind, called = type(value).__name__, getattr(function, "__name__", "the function")
        remedy = (
            f"annotate it (`def {called}(...) -> {kind}`)"
            if annotation is None and as_itself(value)
            else "return plain data (numbers, strings, bytes, lists, dicts, aware datetimes), such as an id"
        )
        if called == "<lambda>" and as_itself(value):
            remedy = (
                f"a lambda has no return annotation, so pass a function with `-> {kind}` itself, as in "
                "job.step(name, function, argument)"
            )
        raise Unserialisable(
            f"{what} can't be kept, a {kind}: {error.cause or error}; {remedy}", cause=error
        ) from error


def decode_step(name: str, function: Callable[..., Any], data: bytes) -> Any:
    """Decode a step's result. Raises PermanentError if the function's annotation no longer fits it."""
    one = packed_in(data)
    if not one.label:
        return one.value
    from callboard.core.definitions.typed_values import from_plain  # noqa: PLC0415 - imported lazily

    try:
        return from_plain(one.value, returned_by(function), one.label, one.unset)
    except Exception as error:
        raise PermanentError(
            f"step {name!r} was done by an earlier attempt and returned a {one.label}, which can't be "
            f"read by what its function is annotated with now: {error}",
            cause=error,
        ) from error


def pack_steps(done: Mapping[str, bytes], newest: str) -> bytes:
    """Encode a page of step results. Raises PayloadTooLarge, which names the newest step."""
    return encode(done, max_bytes=HISTORY_MAX_BYTES, flat=True, what=f"what the job's steps returned, with {newest!r},")


def steps_of(data: bytes | None) -> dict[str, bytes]:
    """Decode a page into each step's encoded result. Raises CodecError."""
    if data is None:
        return {}
    found: Any = decode(data, max_bytes=HISTORY_MAX_BYTES)
    if found.__class__ is dict and _SMALL_PAGES in found:
        found[_SMALL_PAGES] = b""
    if isinstance(found, dict) and all(
        isinstance(name, str) and isinstance(value, bytes) for name, value in found.items()
    ):
        return found
    raise CodecError("what the job's steps returned can't be read: it is a map of names to results")


def describe_duplicate(name: str) -> str:
    """Return the error message for a name that is used twice in one execution."""
    return (
        f"step {name!r} comes twice in this run, and a name stands for one thing that is done once: nothing was "
        f'done for the second one; give each its own, such as f"{name[:50]} {{number}}"'
    )


def describe_unstored(names: Iterable[str]) -> str:
    """Return the error message for steps that ran but whose results were not stored, which rules out a retry."""
    found = list(names)
    shown = ", ".join(map(repr, found[:_NAMES_SHOWN])) + (" and others" if len(found) > _NAMES_SHOWN else "")
    return (
        f"it fails permanently, as step {shown} was done and the store has not kept what it returned: a retry does "
        "it again"
    )


def describe_compensated(job_id: str) -> str:
    """Return why a job whose compensations have begun can't run again."""
    return f"job {job_id} can't be retried: its compensations have begun, and undo its steps; push a new job"


def describe_replayed(names: Sequence[str]) -> str:
    """Return the remark for a failed attempt in which these steps raised a stored error."""
    return (
        f"step {', '.join(map(repr, names[:_NAMES_SHOWN]))} was not tried again: it failed in an earlier run, and "
        "the job went on from that. To have it tried again, raise its error, or `raise ... from` it."
    )
