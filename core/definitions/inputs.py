"""Arguments that are or contain results of earlier steps. They are declared at the push and loaded at run time.

They are stored in a job's body (`core/body.py`) under `r`, by argument:

| | |
|---|---|
| `[the step's id, if it has many jobs, how many]` | a source: what that step returned |
| the same, and an index | what one of its jobs returned |
| `{"of": lists and dicts, packed as a result, "in": [[keys and indexes, source], ...]}` | these, with results in them |
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.errors import CodecError
from callboard.core.execution.result import decode_result, packed_in
from callboard.core.storage.ids import MEMBER, SINGLE, id_in_step

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

INPUTS: Final = "r"
"""The key of the inputs in a job's body."""
_JOBS_MAX: Final = 1 << 20
Path = tuple[str | int, ...]
"""The keys and indexes that lead to a place in lists and dicts."""


@dataclass(frozen=True, slots=True)
class StepResult:
    """A placeholder argument for a step's result; see `callboard.result`. `position` selects one of its jobs."""

    step: str = ""
    position: int | None = None


class Source(NamedTuple):
    """The origin of an input value.

    Attributes:
        step_id: `FLOW~step`.
        many: The step has a list of jobs.
        jobs: Their number at the time of the push.
        position: The index of the job whose result is wanted, or None for the whole step's.
    """

    step_id: str
    many: bool
    jobs: int
    position: int | None = None


class Input(NamedTuple):
    """An argument built from step results.

    Attributes:
        sources: Each source, with the path at which its value goes.
        of: The encoded lists and dicts around them. If empty, the only source's value is the argument.
    """

    sources: tuple[tuple[Path, Source], ...]
    of: bytes = b""


def pack_inputs(inputs: Mapping[str, Input]) -> dict[str, object]:
    """Convert inputs to their form in a body."""
    return {
        name: {"of": one.of, "in": [[list(path), _pack(source)] for path, source in one.sources]}
        if one.of
        else _pack(one.sources[0][1])
        for name, one in inputs.items()
    }


def _pack(source: Source) -> list[object]:
    return list(source[:3] if source.position is None else source)


def inputs_of(found: object) -> dict[str, Input]:
    """Parse the inputs in a body. Raises CodecError."""
    if not isinstance(found, dict):
        raise CodecError("the job's body says where its arguments come from, and that can't be read")
    return {str(name): _input(one) for name, one in found.items()}  # pyright: ignore[reportUnknownArgumentType, reportUnknownVariableType]


def _input(found: Any) -> Input:
    match found:
        case {"of": bytes(of), "in": list(sources)} if of:
            return Input(tuple(map(_placed, sources)), of)
        case _:
            return Input((((), _source(found)),))


def _placed(found: Any) -> tuple[Path, Source]:
    match found:
        case [list(path), source] if path and all(isinstance(key, (str, int)) for key in path):
            return tuple(path), _source(source)
        case _:
            raise _unreadable()


def _source(found: Any) -> Source:
    match found:
        case [str(step_id), bool(many), int(jobs)] if MEMBER in step_id and jobs <= _JOBS_MAX:
            return Source(step_id, many, jobs)
        case [str(step_id), True, int(jobs), int(position)] if MEMBER in step_id and 0 <= position < jobs:
            return Source(step_id, many=True, jobs=jobs, position=position)
        case _:
            raise _unreadable()


def _unreadable() -> CodecError:
    return CodecError("the job's body says where an argument comes from, and that can't be read")


def read_inputs(
    inputs: Mapping[str, Input], results: Callable[[str], Mapping[int, bytes]], result: Callable[[str], bytes | None]
) -> dict[str, Any]:
    """Load the arguments, with each result `Packed`. A job that did not complete or has no result gives None.

    Args:
        inputs: The inputs by argument name.
        results: Returns a step's results by index.
        result: Returns one job's result by id.

    Raises:
        ResultLost: A result could not be stored. Its job's event has the reason.
        CodecError: A result or its path can't be read.
    """
    of_step, of_job = cache(results), cache(result)

    def value(source: Source) -> Any:
        position = source.position if source.many else SINGLE
        if position is not None:
            return _result(of_job(id_in_step(source.step_id, position)), packed_in)
        return value_of(source, of_step(source.step_id), packed_in)

    return {name: _filled(one, value) for name, one in inputs.items()}


def _filled(one: Input, value: Callable[[Source], Any]) -> Any:
    if not one.of:
        return value(one.sources[0][1])
    whole = decode_result(one.of)
    for path, source in one.sources:
        found, around = value(source), whole
        try:
            for key in path[:-1]:
                around = around[key]
            around[path[-1]] = found
        except (LookupError, TypeError) as error:
            raise _unreadable() from error
    return whole


def value_of(source: Source, found: Mapping[int, bytes], read: Callable[[bytes], Any]) -> Any:
    """Select a source's value from its step's results, decoding each with `read`, whose errors propagate."""
    if not source.many or source.position is not None:
        return _result(found.get(SINGLE if source.position is None else source.position), read)
    jobs = max(source.jobs, max(found, default=-1) + 1)
    return [_result(found.get(position), read) for position in range(jobs)]


def _result(data: bytes | None, read: Callable[[bytes], Any]) -> Any:
    return read(data) if data else None
