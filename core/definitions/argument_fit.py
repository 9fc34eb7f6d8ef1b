"""Matching of a job's arguments against its function on this node. `signature_compat.py` defines the needs."""

from __future__ import annotations

import inspect
import re
from dataclasses import fields, is_dataclass
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, get_origin

from callboard.core.definitions.annotations import AS_ANNOTATED, KNOWN, LITERAL, has_label, label, members, stored_types
from callboard.core.definitions.signature_compat import AS, FIELD, JUST, POSITIONAL
from callboard.core.definitions.signatures import signature_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from callboard.core.body import Body
    from callboard.core.definitions.annotations import Annotations
    from callboard.core.definitions.calls import Callee

_QUOTED: Final = re.compile(r"'(\w+)'")
_BY_POSITION: Final = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
_STARS: Final = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)


class InnerCall(NamedTuple):
    """The function to which a wrapper job forwards its `args` and `kwargs`.

    Attributes:
        supplied: The number of arguments that the wrapper puts before `args`.
    """

    function: Callable[..., Any]
    supplied: int = 0


def lacking(callee: Callee, annotations: Annotations, calls: InnerCall | None, body: Body) -> str:
    """Return the first need of the arguments that a function does not meet, or an empty string if they fit.

    A decorator may consume or supply arguments, so for a decorated function only the call can tell: see `refused`.

    Args:
        callee: The function or class.
        annotations: Its annotations.
        calls: The function to which it forwards `args` and `kwargs`, if any.
        body: The job's body, with the arguments.
    """
    given = body.arguments
    if callee.outer is not None:
        return ""
    if callee.parameters is None or callee.parameters.bind((), given) is None:
        first = {} if body.first is None else body.first.arguments
        if need := _misfit(callee.signature, {*given, *body.inputs, *first}):
            return need
    for name, kind in body.types.items():
        found = (members if kind == AS_ANNOTATED else stored_types)(annotations.types.get(name))
        kinds = [one for one in found if kind == AS_ANNOTATED or has_label(one, kind)]
        if kinds in ([], [None]):
            return f"{name}{AS}{kind}"
        value = given.get(name)
        known = _fields(kinds[0]) if len(kinds) == 1 else None
        if known and isinstance(value, dict) and (unknown := min(map(str, value.keys() - known), default="")):
            return f"{name}{FIELD}{unknown}"
    return "" if calls is None else _call_lacks(calls, given["args"], given["kwargs"])


def refused(signature: inspect.Signature, arguments: Iterable[str], error: BaseException) -> str:
    """Return the unmet need of a call that a decorated function rejected, or an empty string if it is unknown."""
    if unknown := _unknown(signature, arguments):
        return unknown
    missing = set(_QUOTED.findall(str(error))) if "missing" in str(error) else set()
    return _just(signature, missing) if missing else ""


def more_needs(signature: inspect.Signature, annotations: Annotations, calls: InnerCall | None) -> tuple[str, ...]:
    """Return the needs that a function meets besides the names of its ordinary parameters."""
    stars = [one.name for one in signature.parameters.values() if one.kind in _STARS]
    typed = [
        f"{name}{AS}{kind}"
        for name, annotation in annotations.types.items()
        for kind in (AS_ANNOTATED, *map(label, stored_types(annotation)), *_literal_mark(annotation))
        if kind not in KNOWN and kind != "NoneType"
    ]
    parts = [
        f"{name}{FIELD}{one}"
        for name, annotation in annotations.types.items()
        for kind in stored_types(annotation)
        for one in sorted(_fields(kind))
    ]
    inner = () if calls is None else _met(calls)
    return (_just(signature), *stars, *dict.fromkeys([*typed, *parts]), *inner)


def _literal_mark(annotation: Any) -> tuple[str, ...]:
    """Tell a process without the code that only the node can judge this argument."""
    return (LITERAL,) if any(get_origin(one) is Literal for one in members(annotation, literals=True)) else ()


def _fields(kind: Any) -> frozenset[str]:
    """Return a dataclass's field names. Other libraries' models may be serialised under other names, so have none."""
    return frozenset(one.name for one in fields(kind)) if isinstance(kind, type) and is_dataclass(kind) else frozenset()


def _misfit(signature: inspect.Signature, names: Iterable[str]) -> str:
    """Return the first need of a call with these argument names that the signature does not meet."""
    if unknown := _unknown(signature, names):
        return unknown
    missing = set(_required(signature)).difference(names)
    return _just(signature, missing) if missing else ""


def _unknown(signature: inspect.Signature, names: Iterable[str]) -> str:
    """Return an argument that the signature lacks. The choice is deterministic, so that nodes agree."""
    if any(one.kind is one.VAR_KEYWORD for one in signature.parameters.values()):
        return ""
    return min((name for name in names if name not in signature.parameters), default="")


def _required(signature: inspect.Signature) -> Iterator[str]:
    return (one.name for one in signature.parameters.values() if one.default is one.empty and one.kind not in _STARS)


def _just(signature: inspect.Signature, without: Iterable[str] = ()) -> str:
    return just_these(set(_required(signature)).difference(without))


def just_these(names: Iterable[str]) -> str:
    """Return the need of a call that passes only these arguments."""
    return JUST + ",".join(sorted(names))


def _call_lacks(call: InnerCall, args: Any, kwargs: Any) -> str:
    """Return the first unmet need of a forwarded call. Malformed `args` or `kwargs` are left for the job to report."""
    if not isinstance(args, list) or not isinstance(kwargs, dict) or not all(isinstance(name, str) for name in kwargs):
        return ""
    signature = _signature(call.function)
    positional = [None] * call.supplied + args
    try:
        signature.bind(*positional, **kwargs)
    except TypeError:
        found = signature.parameters.values()
        taken = [one.name for one in found if one.kind in _BY_POSITION]
        if len(positional) > len(taken) and all(one.kind is not one.VAR_POSITIONAL for one in found):
            return f"{POSITIONAL}{len(positional)}"
        return _misfit(signature, {*kwargs, *taken[: len(positional)]})
    return ""


def _met(call: InnerCall) -> Iterator[str]:
    """Yield the needs that a forwarded call's function meets."""
    signature = _signature(call.function)
    yield _just(signature)
    yield from signature.parameters
    positional = sum(one.kind in _BY_POSITION for one in signature.parameters.values())
    yield from (f"{POSITIONAL}{count}" for count in range(1, positional + 1))


@lru_cache(maxsize=4096)
def _signature(function: Callable[..., Any]) -> inspect.Signature:
    return signature_of(function)
