"""How a job's function is called: what a push is given becomes arguments by name, and on the node a call again.

Below a decorator the two may differ: it supplies an argument, takes one, or looks at those that come by place. So a job
is called just as the push was.
"""

from __future__ import annotations

import functools
import inspect
import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.definitions.parameters import Parameters, parameters_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

BY_DECORATOR: Final = -1
"""Instead of a number of arguments by place: all are named as the decorator's own function names them."""
_STARS: Final = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
_REFUSED: Final = re.compile(r"(\S+)\(\) (missing|takes|got) .*argument")


class Callee(NamedTuple):
    """A job's function or class, as a call sees it.

    Attributes:
        signature: what it takes, as users read it.
        parameters: the same for a quick binding; None where it has such as `*args`.
        outer: what its decorator takes, where that passes on whatever comes; None without such a decorator.
    """

    target: Callable[..., Any]
    signature: inspect.Signature
    parameters: Parameters | None
    outer: inspect.Signature | None = None

    def bind(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> tuple[dict[str, Any], int]:
        """A call's arguments by name, and how many came by place where that matters. Raises TypeError."""
        if self.parameters is not None and (plain := self.parameters.bind(args, kwargs)) is not None:
            found = plain
        elif self.outer is None:
            found = _named(self.signature.bind(*args, **kwargs))
        else:
            self.outer.bind(*args, **kwargs)
            try:
                found = _named(self.signature.bind_partial(*args, **kwargs))  # the decorator may supply the rest
            except TypeError:
                return _named(self.outer.bind(*args, **kwargs)), BY_DECORATOR  # it may take what is too much
        return found, 0 if self.outer is None else len(args)

    def call(self, arguments: dict[str, Any], by_place: int = 0) -> Any:
        """Call it with what `bind` made of a call."""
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
        """Whether this error of a call means that the arguments don't fit: no further attempt can help."""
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
    """Look at a function, a class, or anything else that can be called."""
    signature = inspect.signature(target)
    outer = None
    if hasattr(target, "__wrapped__"):
        try:
            own = inspect.signature(target, follow_wrapped=False)
        except (TypeError, ValueError):  # it is written in C, as that of functools.cache
            own = signature
        if any(one.kind in _STARS for one in own.parameters.values()):
            outer = own if own != signature else None
        else:
            signature = own
    return Callee(target, signature, parameters_of(signature), outer)


def called_by(target: Any) -> tuple[Any, ...]:
    """What runs when this is called, and says whether it is async or a generator: an object's `__call__` does."""
    return (target,) if inspect.isroutine(target) or isinstance(target, functools.partial) else (target.__call__,)


def _named(bound: inspect.BoundArguments) -> dict[str, Any]:
    return {name: list(value) if bound.signature.parameters[name].kind is inspect.Parameter.VAR_POSITIONAL else value
            for name, value in bound.arguments.items()}


def _spread(signature: inspect.Signature, arguments: Mapping[str, Any],
            by_place: int) -> tuple[list[Any], dict[str, Any]]:
    """The arguments of a call, with at most so many of the named ones by place, as far as the places go."""
    args: list[Any] = []
    kwargs = dict(arguments)
    for one in signature.parameters.values():
        if one.name not in kwargs:
            if one.kind not in _STARS:
                by_place = 0  # what is behind it has no place any more
        elif one.kind is one.VAR_POSITIONAL:
            args += kwargs.pop(one.name)
        elif one.kind is one.VAR_KEYWORD:
            kwargs |= kwargs.pop(one.name)
        elif one.kind is one.POSITIONAL_ONLY or (one.kind is one.POSITIONAL_OR_KEYWORD and len(args) < by_place):
            args.append(kwargs.pop(one.name))
    return args, kwargs


def _layers(target: Any) -> Iterator[Any]:
    """A decorated function, and those below its decorators."""
    while target is not None:
        yield target
        target = getattr(target, "__wrapped__", None)
