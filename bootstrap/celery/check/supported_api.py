"""The API of `callboard.celery`, found by inspecting its modules and sample objects instead of keeping a list."""

from __future__ import annotations

import inspect
from functools import cache
from importlib import import_module
from types import FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.backends.interpreter.bytecode import names_in, only_raises
from callboard.celery import canvas
from callboard.celery.app.base import Celery
from callboard.celery.app.task import Task
from callboard.celery.context import Context
from callboard.celery.exceptions import Unsupported
from callboard.celery.local import Proxy
from callboard.celery.result import AsyncResult, GroupResult, ResultSet

if TYPE_CHECKING:
    from collections.abc import Mapping

_PACKAGE: Final = "callboard.celery"
_ABSENT: Final = object()


class Member(NamedTuple):
    """The result of looking up an attribute.

    Attributes:
        value: Its value, or None if that is known only at run time.
        refusal: The message of the error that every use raises. Empty if it works.
    """

    exists: bool
    value: Any = None
    refusal: str = ""


@cache
def samples() -> dict[str, tuple[Any, ...]]:
    """Return, for each kind, an instance of every class that it may have. None of them opens a store."""
    app = Celery("check", set_as_current=False)
    task = Task()
    task.app, task.name = app, "check"
    one = canvas.Signature("check", app=app)
    result, results = AsyncResult("check", app=app), GroupResult("check", [], app=app)
    group, chord = canvas.group([one], app=app), canvas.chord([one], one, app=app)
    request = Context(task=task.name, origin="check", args=(), kwargs={})  # as a node has it
    return {
        "app": (app,),
        "task": (task,),
        "request": (request,),
        "inspect": (app.control.inspect(),),
        "group": (group,),
        "signature": (one, one | one, group, chord, canvas.chunks(one, [], 1, app=app)),
        "result": (result,),
        "results": (results,),
        "outcome": (result, results),
    }


def kind_of(made_by: object) -> str:
    """Return the kind of object that a class or function of the package creates, or "" if it is not tracked."""
    if made_by in (canvas.signature, canvas.maybe_signature):
        return "signature"
    kinds = (
        (Celery, "app"),
        (Task, "task"),
        (canvas.group, "group"),
        (canvas.Signature, "signature"),
        (AsyncResult, "result"),
        (ResultSet, "results"),
        (Context, "request"),
    )
    return next((kind for base, kind in kinds if isinstance(made_by, type) and issubclass(made_by, base)), "")


def is_ours(value: object) -> bool:
    """Return True for an instance of one of the package's classes."""
    return type(value).__module__.startswith(_PACKAGE) and not isinstance(value, ModuleType)


@cache
def named(origin: str) -> Member:
    """Look up a dotted Celery name, such as `celery.result.AsyncResult`."""
    above, _, name = origin.rpartition(".")
    if not above:
        return Member(exists=True, value=import_module(_PACKAGE))
    holder = named(above)
    if not holder.exists:
        return holder
    if not isinstance(holder.value, ModuleType):
        is_unknown = holder.value is None or type(holder.value) is Proxy
        return Member(exists=True) if is_unknown else member_of(holder.value, name)
    try:
        value = getattr(holder.value, name, _ABSENT)
        if value is _ABSENT:
            value = import_module(f"{holder.value.__name__}.{name}")
    except Unsupported as error:
        return Member(exists=True, refusal=error.message)
    except ImportError as error:  # `contrib.pytest` is there, also where pytest is not
        return Member(exists=not (error.name or _PACKAGE).startswith(_PACKAGE))
    called = getattr(value, "__init__", None) if type(value) is type else value
    return Member(exists=True, value=value, refusal=_refusal(called, None))


def member_of(holder: Any, name: str) -> Member:
    """Look up an attribute. Only an app's properties are evaluated: those of results would query a store."""
    found = inspect.getattr_static(holder, name, _ABSENT)
    if found is _ABSENT and isinstance(holder, (Celery, Task)) and name in vars(Proxy):  # accessed via a Proxy
        return Member(exists=True, value=vars(Proxy)[name])
    inner = found.fget if isinstance(found, property) else getattr(found, "__func__", found)
    if refusal := _refusal(inner, holder):
        return Member(exists=True, refusal=refusal)
    is_computed = hasattr(type(found), "__get__") and not isinstance(inner, FunctionType)
    if (isinstance(found, property) or is_computed) and not isinstance(holder, Celery):
        return Member(exists=True)
    try:
        return Member(exists=True, value=getattr(holder, name))
    except Unsupported as error:
        return Member(exists=True, refusal=error.message)
    except AttributeError:
        return Member(exists=False)


def _refusal(function: object, holder: object) -> str:
    """Return the message of a function that only raises Unsupported, by calling it. Otherwise return ""."""
    if not (
        type(function) is FunctionType
        and function.__module__.startswith(_PACKAGE)
        and "Unsupported" in names_in(function)
        and only_raises(function)
    ):
        return ""
    needed = [
        one
        for one in inspect.signature(function).parameters.values()
        if one.default is one.empty and one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD)
    ]
    try:
        function(*[holder, *[None] * len(needed)][: len(needed)])
    except Unsupported as error:
        return error.message
    return ""


def parameters_of(function: Any) -> Mapping[str, inspect.Parameter]:
    """Return the parameters of one of the package's functions or classes. Empty for anything else."""
    if not callable(function) or not str(getattr(function, "__module__", "")).startswith(_PACKAGE):
        return {}
    try:
        return inspect.signature(function).parameters
    except ValueError:  # a class with a built-in constructor, such as an exception
        return {}


def refuses(function: Any, keyword: str) -> bool:
    """Return True if a call with this keyword would raise TypeError."""
    taken = parameters_of(function)
    return bool(taken) and keyword not in taken and not any(one.kind is one.VAR_KEYWORD for one in taken.values())
