"""The fields and constructor arguments of Job instances."""

from __future__ import annotations

import dataclasses
import functools
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_MADE_WITH: Final = "_callboard_made_with"


def fields_of(job: Any) -> dict[str, Any]:
    """Return a Job instance's arguments: its fields, except those with `init=False`."""
    return {field.name: getattr(job, field.name) for field in dataclasses.fields(job) if field.init}


def made_with(job: Any) -> tuple[tuple[Any, ...], dict[str, Any]] | None:
    """Return an instance's constructor arguments if its class has code that may have changed them, else None."""
    found: tuple[tuple[Any, ...], dict[str, Any]] | None = job.__dict__.get(_MADE_WITH)
    return found


def copied(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Copy arguments and their top-level containers, so that changes in place do not affect the originals."""
    return {name: _copied(value) for name, value in arguments.items()}


def remembering(init: Callable[..., None]) -> Callable[..., None]:
    """Wrap an `__init__` to record its arguments before the class's code can change them."""

    @functools.wraps(init)
    def remember(self: Any, *args: Any, **kwargs: Any) -> None:
        if _MADE_WITH not in self.__dict__:
            self.__dict__[_MADE_WITH] = tuple(map(_copied, args)), copied(kwargs)
        init(self, *args, **kwargs)

    return remember


def _copied(value: Any) -> Any:
    return value.copy() if isinstance(value, (list, dict, set)) else value
