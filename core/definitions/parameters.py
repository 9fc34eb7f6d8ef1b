"""Precomputed parameters of a job's function, which bind a simple call ten times faster than `inspect`."""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_PLAIN = inspect.Parameter.POSITIONAL_OR_KEYWORD
_BY_NAME = inspect.Parameter.KEYWORD_ONLY


class Parameters(NamedTuple):
    """The parameters of a function without `*args`, `**kwargs` or positional-only ones.

    Attributes:
        names: All names, in order. The first `positional` of them may be passed by position.
        required: The names without a default.
    """

    names: tuple[str, ...]
    positional: int
    required: frozenset[str]

    def bind(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> dict[str, Any] | None:
        """Return a call's arguments by name, in order, without defaults. On a mismatch, None: `inspect` says why."""
        names = self.names
        if not kwargs and len(args) == self.positional == len(names):
            return dict(zip(names, args))  # noqa: B905 - they are equally long, and a keyword doubles the time
        if not args and tuple(kwargs) == names:
            return dict(kwargs)
        if len(args) > self.positional:
            return None
        found = dict(zip(names, args, strict=False))
        if kwargs:
            found.update({name: kwargs[name] for name in names[len(args) :] if name in kwargs})
        whole = len(found) == len(args) + len(kwargs) and found.keys() >= self.required
        return found if whole else None


def parameters_of(signature: inspect.Signature) -> Parameters | None:
    """Return a signature's parameters, or None if it has kinds that only `inspect` can bind."""
    found = tuple(signature.parameters.values())
    if any(one.kind not in (_PLAIN, _BY_NAME) for one in found):
        return None
    return Parameters(tuple(one.name for one in found), sum(one.kind is _PLAIN for one in found),
                      frozenset(one.name for one in found if one.default is one.empty))


def positional_names(function: Callable[..., Any], supplied: int = 0) -> tuple[str, ...]:
    """Return the names of a function's positional parameters after the first `supplied`; `*args` keeps its star."""
    try:
        found = inspect.signature(function).parameters.values()
    except (TypeError, ValueError):  # it is written in C
        return ()
    names = [one.name for one in found if one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD)]
    return (*names[supplied:], *(f"*{one.name}" for one in found if one.kind is one.VAR_POSITIONAL))
