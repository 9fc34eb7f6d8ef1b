"""Whether a job's arguments fit its function on this node, and if not, what they need: see `signature_compat.py`."""

from __future__ import annotations

import inspect
import re
from dataclasses import fields, is_dataclass
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.definitions.annotations import AS_ANNOTATED, KNOWN, label, members
from callboard.core.definitions.signature_compat import AS, FIELD, JUST, PLACES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from callboard.core.body import Body
    from callboard.core.definitions.annotations import Annotations
    from callboard.core.definitions.calls import Callee

_QUOTED: Final = re.compile(r"'(\w+)'")
_BY_PLACE: Final = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
_STARS: Final = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)


class InnerCall(NamedTuple):
    """Of a job whose own arguments are `args` and `kwargs`: what it calls with them.

    Attributes:
        supplied: so many arguments are put in front of `args`.
    """

    function: Callable[..., Any]
    supplied: int = 0


def lacking(callee: Callee, annotations: Annotations, calls: InnerCall | None, body: Body) -> str:
    """The first need of these arguments that a function does not meet; empty where they fit.

    Below a decorator only the call can tell, for that may take arguments, and supply some: see `refused`.

    Args:
        callee: the function or class.
        annotations: of what it takes.
        calls: what it calls with its own arguments, where those are `args` and `kwargs`.
        body: with the arguments.
    """
    given = body.arguments
    if callee.outer is not None:
        return ""
    if callee.parameters is None or callee.parameters.bind((), given) is None:
        first = {} if body.first is None else body.first.arguments
        if need := _misfit(callee.signature, {*given, *body.inputs, *first}):
            return need
    for name, kind in body.types.items():
        kinds = [one for one in members(annotations.types.get(name)) if kind in (AS_ANNOTATED, label(one))]
        if kinds in ([], [None]):
            return f"{name}{AS}{kind}"
        value = given.get(name)
        known = _fields(kinds[0]) if len(kinds) == 1 else None
        if known and isinstance(value, dict) and (unknown := min(map(str, value.keys() - known), default="")):
            return f"{name}{FIELD}{unknown}"
    return "" if calls is None else _call_lacks(calls, given["args"], given["kwargs"])


def refused(signature: inspect.Signature, arguments: Iterable[str], error: BaseException) -> str:
    """The same of a call that a function below a decorator refused; empty where that can't be told."""
    if unknown := _unknown(signature, arguments):
        return unknown
    missing = set(_QUOTED.findall(str(error))) if "missing" in str(error) else set()
    return _just(signature, missing) if missing else ""


def more_needs(signature: inspect.Signature, annotations: Annotations, calls: InnerCall | None) -> tuple[str, ...]:
    """What a job's function meets beside the names of its plain arguments."""
    stars = [one.name for one in signature.parameters.values() if one.kind in _STARS]
    typed = [f"{name}{AS}{kind}" for name, annotation in annotations.types.items()
             for kind in (AS_ANNOTATED, *map(label, members(annotation))) if kind not in KNOWN and kind != "NoneType"]
    parts = [f"{name}{FIELD}{one}" for name, annotation in annotations.types.items() for kind in members(annotation)
              for one in sorted(_fields(kind))]
    inner = () if calls is None else _met(calls)
    return (_just(signature), *stars, *dict.fromkeys([*typed, *parts]), *inner)


def _fields(kind: Any) -> frozenset[str]:
    """Of a dataclass. Models of other packages may be sent otherwise than they are defined."""
    return frozenset(one.name for one in fields(kind)) if isinstance(kind, type) and is_dataclass(kind) else frozenset()


def _misfit(signature: inspect.Signature, names: Iterable[str]) -> str:
    """The first need of a call with these arguments that a function of this signature does not meet."""
    if unknown := _unknown(signature, names):
        return unknown
    missing = set(_required(signature)).difference(names)
    return _just(signature, missing) if missing else ""


def _unknown(signature: inspect.Signature, names: Iterable[str]) -> str:
    """An argument that it does not take; of several, nodes of one version name the same."""
    if any(one.kind is one.VAR_KEYWORD for one in signature.parameters.values()):
        return ""
    return min((name for name in names if name not in signature.parameters), default="")


def _required(signature: inspect.Signature) -> Iterator[str]:
    return (one.name for one in signature.parameters.values() if one.default is one.empty and one.kind not in _STARS)


def _just(signature: inspect.Signature, without: Iterable[str] = ()) -> str:
    return just_these(set(_required(signature)).difference(without))


def just_these(names: Iterable[str]) -> str:
    """The need of a call that gives these arguments, and no more."""
    return JUST + ",".join(sorted(names))


def _call_lacks(call: InnerCall, args: Any, kwargs: Any) -> str:
    """As `lacking`, of what a job calls with its `args` and `kwargs`; that these are none, the job itself finds."""
    if not isinstance(args, list) or not isinstance(kwargs, dict) or not all(isinstance(name, str) for name in kwargs):
        return ""
    signature = _signature(call.function)
    places = [None] * call.supplied + args
    try:
        signature.bind(*places, **kwargs)
    except TypeError:
        found = signature.parameters.values()
        taken = [one.name for one in found if one.kind in _BY_PLACE]
        if len(places) > len(taken) and all(one.kind is not one.VAR_POSITIONAL for one in found):
            return f"{PLACES}{len(places)}"
        return _misfit(signature, {*kwargs, *taken[:len(places)]})
    return ""


def _met(call: InnerCall) -> Iterator[str]:
    """The needs that it meets."""
    signature = _signature(call.function)
    yield _just(signature)
    yield from signature.parameters
    places = sum(one.kind in _BY_PLACE for one in signature.parameters.values())
    yield from (f"{PLACES}{count}" for count in range(1, places + 1))


@lru_cache(maxsize=4096)
def _signature(function: Callable[..., Any]) -> inspect.Signature:
    return inspect.signature(function)
