"""Job instances as arguments: what their fields are, and what they were made with."""

from __future__ import annotations

import dataclasses
import functools
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_MADE_WITH: Final = "_callboard_made_with"


def fields_of(job: Any) -> dict[str, Any]:
    """The arguments of a Job instance; a `field(init=False)` is none."""
    return {field.name: getattr(job, field.name) for field in dataclasses.fields(job) if field.init}


def made_with(job: Any) -> tuple[tuple[Any, ...], dict[str, Any]] | None:
    """The call that made an instance, where code of its class has changed it since, or may have."""
    found: tuple[tuple[Any, ...], dict[str, Any]] | None = job.__dict__.get(_MADE_WITH)
    return found


def copied(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """The same, with containers of their own: who changes one in place leaves the others as they are."""
    return {name: _copied(value) for name, value in arguments.items()}


def remembering(init: Callable[..., None]) -> Callable[..., None]:
    """An `__init__` that notes what it is given, before code of the class makes something else of it."""

    @functools.wraps(init)
    def remember(self: Any, *args: Any, **kwargs: Any) -> None:
        if _MADE_WITH not in self.__dict__:
            self.__dict__[_MADE_WITH] = tuple(map(_copied, args)), copied(kwargs)
        init(self, *args, **kwargs)

    return remember


def _copied(value: Any) -> Any:
    return value.copy() if isinstance(value, (list, dict, set)) else value
