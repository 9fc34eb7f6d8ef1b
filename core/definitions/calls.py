"""Conversion of a call into named arguments at the push, and back into a call on the node.

A decorator may supply or consume arguments, or inspect the positional ones, so a job is called just as it was pushed.
"""

from __future__ import annotations

import dataclasses
import functools
import inspect
import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.definitions.signatures import signature_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

_PLAIN = inspect.Parameter.POSITIONAL_OR_KEYWORD
_BY_NAME = inspect.Parameter.KEYWORD_ONLY
BY_DECORATOR: Final = -1
"""A special count of positional arguments: all are named after the parameters of the decorator's wrapper."""
_STARS: Final = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
_REFUSED: Final = re.compile(r"(\S+)\(\) (missing|takes|got) .*argument")
_MADE_WITH: Final = "_callboard_made_with"


# Precomputed parameters of a job's function, which bind a simple call ten times faster than `inspect`.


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
    return Parameters(
        tuple(one.name for one in found),
        sum(one.kind is _PLAIN for one in found),
        frozenset(one.name for one in found if one.default is one.empty),
    )


def positional_names(function: Callable[..., Any], supplied: int = 0) -> tuple[str, ...]:
    """Return the names of a function's positional parameters after the first `supplied`; `*args` keeps its star."""
    try:
        found = signature_of(function).parameters.values()
    except TypeError, ValueError:  # it is written in C
        return ()
    names = [one.name for one in found if one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD)]
    return (*names[supplied:], *(f"*{one.name}" for one in found if one.kind is one.VAR_POSITIONAL))


class Callee(NamedTuple):
    """A job's function or class, with its signature.

    Attributes:
        signature: The signature that users see.
        parameters: The same for fast binding; None if it has variadic or positional-only parameters.
        outer: The signature of a decorator's wrapper that forwards arbitrary arguments, or None.
    """

    target: Callable[..., Any]
    signature: inspect.Signature
    parameters: Parameters | None
    outer: inspect.Signature | None = None

    def bind(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> tuple[dict[str, Any], int]:
        """Return a call's arguments by name and, if it matters, the number of positional ones. Raises TypeError."""
        if self.parameters is not None and (plain := self.parameters.bind(args, kwargs)) is not None:
            found = plain
        elif self.outer is None:
            found = _named(self.signature.bind(*args, **kwargs))
        else:
            self.outer.bind(*args, **kwargs)
            try:
                found = _named(self.signature.bind_partial(*args, **kwargs))  # the decorator may supply the rest
            except TypeError:
                return _named(self.outer.bind(*args, **kwargs)), BY_DECORATOR  # it may consume the surplus
        return found, 0 if self.outer is None else len(args)

    def call(self, arguments: dict[str, Any], by_place: int = 0) -> Any:
        """Call the target with the output of `bind`."""
        if self.outer is None:
            if self.parameters is not None:
                return self.target(**arguments)
            bound = inspect.BoundArguments(self.signature, arguments)
            return self.target(*bound.args, **bound.kwargs)
        signature = self.outer if by_place == BY_DECORATOR else self.signature
        takes_names = any(one.kind is one.VAR_KEYWORD for one in self.outer.parameters.values())
        args, kwargs = _spread(signature, arguments, by_place if takes_names and by_place >= 0 else len(arguments))
        return self.target(*args, **kwargs)

    def refuses(self, arguments: dict[str, Any], error: TypeError) -> bool:
        """Return True if a call's error means that the arguments don't fit, so that a retry can't help."""
        if self.outer is not None:
            found = _REFUSED.match(str(error))
            return found is not None and found[1] in {getattr(one, "__qualname__", "") for one in _layers(self.target)}
        if self.parameters is not None:
            return self.parameters.bind((), arguments) is None
        try:
            args, kwargs = _spread(self.signature, arguments, len(arguments))
            self.signature.bind(*args, **kwargs)
        except TypeError:
            return True
        return False


def callee_of(target: Callable[..., Any]) -> Callee:
    """Inspect a function, a class or any other callable."""
    signature = signature_of(target)
    outer = None
    if hasattr(target, "__wrapped__"):
        try:
            own = signature_of(target, follow_wrapped=False)
        except TypeError, ValueError:  # written in C, like the wrapper of functools.cache
            own = signature
        if any(one.kind in _STARS for one in own.parameters.values()):
            outer = own if own != signature else None
        else:
            signature = own
    return Callee(target, signature, parameters_of(signature), outer)


def called_by(target: Any) -> tuple[Any, ...]:
    """Return the function to test for being async or a generator. For a callable object that is its `__call__`."""
    return (target,) if inspect.isroutine(target) or isinstance(target, functools.partial) else (target.__call__,)


def _named(bound: inspect.BoundArguments) -> dict[str, Any]:
    return {
        name: list(value) if bound.signature.parameters[name].kind is inspect.Parameter.VAR_POSITIONAL else value
        for name, value in bound.arguments.items()
    }


def _spread(
    signature: inspect.Signature, arguments: Mapping[str, Any], by_place: int
) -> tuple[list[Any], dict[str, Any]]:
    """Split named arguments into `args` and `kwargs`, passing up to `by_place` ordinary ones by position."""
    args: list[Any] = []
    kwargs = dict(arguments)
    for one in signature.parameters.values():
        if one.name not in kwargs:
            if one.kind not in _STARS:
                by_place = 0  # later arguments can no longer be positional
        elif one.kind is one.VAR_POSITIONAL:
            args += kwargs.pop(one.name)
        elif one.kind is one.VAR_KEYWORD:
            kwargs |= kwargs.pop(one.name)
        elif one.kind is one.POSITIONAL_ONLY or (one.kind is one.POSITIONAL_OR_KEYWORD and len(args) < by_place):
            args.append(kwargs.pop(one.name))
    return args, kwargs


def _layers(target: Any) -> Iterator[Any]:
    """Yield a decorated function and each function that it wraps."""
    while target is not None:
        yield target
        target = getattr(target, "__wrapped__", None)


# The fields and constructor arguments of Job instances.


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
