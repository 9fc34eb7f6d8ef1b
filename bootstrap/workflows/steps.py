"""Workflow steps as a program adds them: result placeholders, and parallel chains as columns."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from callboard.core.definitions.inputs import StepResult
from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from callboard.core.definitions.definition import BoundJob
    from callboard.core.definitions.inputs import Path

_DEPTH_MAX: Final = 16
"""The depth to which lists and dicts are searched for result placeholders."""
_SEARCHED: Final = (list, tuple, dict, StepResult)
_BY_NAME: Final = (
    'add each as a step of its own, flow.add("a", chain(...)), and take their results as [result("a"), result("b")]'
)


@dataclass(frozen=True, slots=True)
class AddedStep:
    """A step as added to a workflow. See `core.workflows.plan.StepPlan`."""

    name: str
    jobs: Sequence[BoundJob]
    after: tuple[str, ...]
    options: Mapping[str, Any]
    many: bool
    always: bool = False
    each: bool = False
    may_fail: float = 0


def results_in(value: object, path: Path = ()) -> Iterator[tuple[Path, StepResult]]:
    """Yield each result placeholder in an argument, with its path."""
    if isinstance(value, StepResult):
        yield path, value
    elif isinstance(value, _SEARCHED) and len(path) < _DEPTH_MAX:
        inside: Any = cast("Any", value).items() if isinstance(value, dict) else enumerate(cast("Any", value))
        for key, one in inside:
            if isinstance(one, _SEARCHED):
                yield from results_in(cast("object", one), (*path, key))


def with_results(value: object, new: Callable[[StepResult], object]) -> Any:
    """Return the argument with each result placeholder replaced by `new(placeholder)`."""
    if isinstance(value, StepResult):
        return new(value)
    if not any(results_in(value)):
        return value
    if isinstance(value, dict):
        return {key: with_results(one, new) for key, one in cast("dict[object, object]", value).items()}
    return [with_results(one, new) for one in cast("Sequence[object]", value)]


def taken_by(job: BoundJob) -> list[str]:
    """Return the names of the steps whose results the job uses."""
    return [one.step for _, one in results_in(job.arguments)]


def renamed(job: BoundJob, new: Callable[[str], str], position: int | None = None) -> BoundJob:
    """Rename the steps in a job's result placeholders. `position` selects a single job of each step."""
    if not any(results_in(job.arguments)):
        return job
    return replace(
        job,
        arguments=with_results(
            job.arguments, lambda one: StepResult(new(one.step), one.position if position is None else position)
        ),
    )


def columns_of(name: str, chains: Sequence[Sequence[AddedStep]]) -> list[AddedStep]:
    """Turn parallel chains into steps: one for all first jobs, one for all second jobs, and so on.

    The first step has no dependencies.

    Raises:
        InvalidArgument: The workflows are not chains, or differ in length or options.
    """
    first = chains[0]
    for position, steps in enumerate(chains):
        _check_chain(name, position, steps, first)
    names = [f"{name}/{step.name}" for step in first]
    rows: list[list[BoundJob]] = []
    for position, steps in enumerate(chains):
        rename = partial(renamed, new=dict(zip((step.name for step in steps), names, strict=True)).__getitem__)
        rows.append([rename(step.jobs[0], position=position) for step in steps])
    return [
        AddedStep(
            names[at], [row[at] for row in rows], (names[at - 1],) if at else (), step.options, many=True, each=at > 0
        )
        for at, step in enumerate(first)
    ]


def _check_chain(name: str, position: int, steps: Sequence[AddedStep], first: Sequence[AddedStep]) -> None:
    if not steps or len(steps) != len(first):
        raise InvalidArgument(
            f"step {name!r}: chains in a list have equal lengths, of one job at least, and number "
            f"{position} has {len(steps)} where the first has {len(first)}; {_BY_NAME}"
        )
    for at, step in enumerate(steps):
        if step.many or step.always or step.may_fail or (at and steps[at - 1].name not in step.after):
            raise InvalidArgument(
                f"step {name!r}: workflows in a list are chains of single jobs, without always= and "
                f"may_fail=, and number {position} is not, at its step {step.name!r}; {_BY_NAME}"
            )
        if step.options != first[at].options:
            raise InvalidArgument(
                f"step {name!r}: chains in a list have the same options, and number {position} has "
                f"others at its step {step.name!r}; {_BY_NAME}"
            )


def may_fail_of(value: object) -> float:
    """Validate `may_fail`: an int is a number of jobs, a float a fraction. Raises InvalidArgument."""
    if value is True:
        return 1.0
    if (isinstance(value, int) and 0 <= value < 1 << 31) or (isinstance(value, float) and 0 <= value < 1):
        return value or 0
    raise InvalidArgument(
        f"may_fail is a number of jobs such as 100, a part of them such as 0.01, or True for all, not {value!r}"
    )
