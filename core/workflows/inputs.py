"""Arguments of a step that are what jobs before it returned: named at the push, read when it runs.

They stand in a job's body (`core/body.py`) under `r`: `{argument: [the step's id, if it has many jobs, how many]}`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.errors import CodecError, InvalidArgument
from callboard.core.running.result import decode_result
from callboard.core.storing.ids import LONE, MEMBER

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

INPUTS_MAX_BYTES: Final = 16 << 20
"""Limit of what one step hands to one job, in bytes."""


@dataclass(frozen=True, slots=True)
class StepResult:
    """Stands in a job's arguments for what a step returns; see `callboard.result`."""

    step: str = ""


class Input(NamedTuple):
    """Where an argument comes from.

    Attributes:
        step_id: `FLOW~step`.
        many: it is a list, of what each of the step's jobs returned.
        jobs: how many they were at the push.
    """

    step_id: str
    many: bool
    jobs: int


def inputs_of(found: object) -> dict[str, Input]:
    """What stands in a body. Raises CodecError."""
    if not isinstance(found, dict):
        raise CodecError("the job's body says where its arguments come from, and that can't be read")
    return {str(name): _input(one) for name, one in found.items()}  # pyright: ignore[reportUnknownArgumentType, reportUnknownVariableType]


def _input(found: Any) -> Input:
    match found:
        case [str(step_id), bool(many), int(jobs)] if MEMBER in step_id:
            return Input(step_id, many, jobs)
        case _:
            raise CodecError("the job's body says where an argument comes from, and that can't be read")


def read_inputs(inputs: Mapping[str, Input], results: Callable[[str], Mapping[int, bytes]]) -> dict[str, Any]:
    """The arguments. A job that did not complete, or returned nothing, gave None.

    Args:
        inputs: by argument.
        results: what a step's jobs returned, by their place.

    Raises:
        InvalidArgument: Raised when they are more than 16 MiB.
        ResultLost: Raised when a result could not be kept: its job's event says why.
    """
    return {name: _value(name, one, results(one.step_id)) for name, one in inputs.items()}


def _value(name: str, one: Input, found: Mapping[int, bytes]) -> Any:
    size = sum(map(len, found.values()))
    if size > INPUTS_MAX_BYTES:
        raise InvalidArgument(f"{name} would be {size:,} bytes, what step {one.step_id.partition(MEMBER)[2]} returned: "
                              f"more than {INPUTS_MAX_BYTES:,}; let its jobs write their data elsewhere, and return "
                              "where")
    if not one.many:
        return _result(found.get(LONE))
    jobs = max(one.jobs, max(found, default=-1) + 1)
    return [_result(found.get(place)) for place in range(jobs)]


def _result(data: bytes | None) -> Any:
    return decode_result(data) if data else None
