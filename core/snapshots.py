"""Copies of jobs that an iterator yields: it may change or reuse their arguments before they are encoded."""

from __future__ import annotations

from copy import deepcopy
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

from callboard.core.definitions.definition import BoundJob
from callboard.core.job import Job
from callboard.core.registry import registry

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_IMMUTABLE: Final = frozenset({type(None), bool, int, float, str, bytes, datetime})


def as_yielded(jobs: Iterable[object]) -> Iterator[object]:
    """Iterate over jobs, each with its arguments as they were when it was yielded. Other items pass unchanged."""
    return iter(jobs) if type(jobs) in (list, tuple) else _snapshots(jobs)


def _snapshots(jobs: Iterable[object]) -> Iterator[object]:
    for job in jobs:
        if isinstance(job, BoundJob):
            plain = job.first is None and _IMMUTABLE.issuperset(map(type, job.arguments.values()))
            yield job if plain else _copy_of(job)
        elif isinstance(job, Job) and type(job).handle is not Job.handle:
            yield _copy_of(registry.definition_of(job).bind_instance(job))
        else:
            yield job


def _copy_of(job: BoundJob) -> BoundJob:
    try:
        return BoundJob(job.definition, _copy(job.arguments), job.by_place, _copy(job.first))
    except RecursionError:  # an argument contains itself: encoding refuses it, by name
        return job


def _copy(value: Any) -> Any:
    """Return a deep copy; of plain data, several times faster than `deepcopy`."""
    kind: type[Any] = value.__class__
    if kind in _IMMUTABLE:
        return value
    if kind is dict:
        return {key: _copy(one) for key, one in value.items()}
    if kind is list:
        return [_copy(one) for one in value]
    if kind is memoryview:
        return memoryview(value.tobytes())
    try:
        return deepcopy(value)
    except Exception:  # noqa: BLE001 - a file, a lock or the like: encoding refuses it, by name
        return value
