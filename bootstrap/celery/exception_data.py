"""An exception as plain data, and back. No module is imported for it, and no constructor of its class is called."""

from __future__ import annotations

import sys
from types import BuiltinFunctionType, WrapperDescriptorType
from typing import TYPE_CHECKING, Any, cast

from callboard.backends.executors.app import SCRIPT_NAME
from callboard.celery.exceptions import TaskError
from callboard.celery.values import original, plain_or
from callboard.core.text.printable import quoted

if TYPE_CHECKING:
    from collections.abc import Iterator


def as_data(error: BaseException) -> dict[str, Any]:
    """Encode an exception as tasks do for `update_state`, plus its attributes.

    Unserialisable arguments become text, and unserialisable attributes None.
    """
    args: Any = OSError.__reduce__(error)[1] if isinstance(error, OSError) else error.args  # with the file's name
    return {
        "exc_type": type(error).__qualname__,
        "exc_module": type(error).__module__,
        "exc_message": [plain_or(one, quoted) for one in args],
        "exc_attributes": {
            name: plain_or(value, lambda _: None) for name, value in vars(error).items() if not name.startswith("__")
        },
    }


def from_data(data: object) -> Exception | None:
    """Rebuild an exception in its own class if that is loaded, else as a TaskError with its name.

    Return None if the data does not describe an exception.
    """
    fields = cast("dict[str, Any]", data) if isinstance(data, dict) else {}
    name, message = fields.get("exc_type"), fields.get("exc_message", [])
    if not isinstance(name, str):
        return None
    args = cast("list[object]", message) if isinstance(message, list) else [message]
    module = str(fields.get("exc_module") or "builtins")
    kind = _find(module, name) or _search(module, name) or named(name.rpartition(".")[2])
    try:
        error = _made(kind, original(args), original(fields.get("exc_attributes") or {}))
        str(error)
    except Exception:  # noqa: BLE001 - the class is the user's and wants other data, or a row among them is gone
        return named(kind.__name__)(*args)
    return error


def named(name: str) -> type[Exception]:
    """Create a placeholder for an exception class that this process has not loaded."""
    return type(name if name.isidentifier() else "TaskError", (TaskError,), {})


def subclasses(kind: type[Exception]) -> Iterator[type[Exception]]:
    """Yield all loaded subclasses, recursively."""
    for one in type.__subclasses__(kind):
        yield one
        yield from subclasses(one)


def _search(module: str, path: str) -> type[Exception] | None:
    """Find a class that has no import path: one defined in a function, or in a script, which a node renames."""
    found = {
        one
        for one in subclasses(Exception)
        if one.__qualname__ == path and _module(str(one.__module__)) == _module(module)
    }
    return found.pop() if len(found) == 1 else None


def _module(name: str) -> str:
    return "__main__" if name.startswith(SCRIPT_NAME) else name


def _find(module: str, path: str) -> type[Exception] | None:
    """Look up a class through `__dict__` only, since a module's `__getattr__` may import."""
    found: object = sys.modules.get(module)
    for position, name in enumerate(path.split(".")):
        if found is None or (position and not issubclass(type(found), type)):
            return None
        found = vars(found).get(name)
    if not issubclass(type(found), type):
        return None
    kind = cast("type", found)
    return kind if issubclass(kind, Exception) else None


def _made(kind: type[Exception], args: list[Any], attributes: dict[str, Any]) -> Exception:
    """Create an exception with only its built-in base's constructor, which fills fields such as `errno`."""
    base: Any = next(
        one
        for one in kind.__mro__
        if one.__module__ == "builtins"
        and isinstance(one.__new__, BuiltinFunctionType)
        and isinstance(one.__init__, WrapperDescriptorType)  # type: ignore[misc]
    )
    error: Exception = base.__new__(kind, *args)
    base.__init__(error, *args)
    vars(error).update(
        {
            name: value
            for name, value in attributes.items()
            if not name.startswith("__") and not callable(getattr(kind, name, None))
        }
    )
    return error
