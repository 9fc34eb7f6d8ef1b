"""A decorator for per-job value classes that are not tuples."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeVar, dataclass_transform

T = TypeVar("T")


@dataclass_transform(frozen_default=True)
def record(cls: type[T]) -> type[T]:
    """Make a dataclass that is frozen only for type checkers.

    Freezing it at run time would make construction five times slower.
    """
    return dataclass(slots=True, unsafe_hash=True)(cls)
