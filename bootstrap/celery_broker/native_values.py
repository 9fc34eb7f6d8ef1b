"""The values and exceptions of native tasks; see `core/celery_broker/native.py`.

Values have the marks of kombu's JSON, `{"__type__": ..., "__value__": ...}`, with these differences: bytes have no
mark, a `uuid` is its text, an `int` beyond 64 bits is hexadecimal, and a `django-row` is `app.model:key`.
"""

from __future__ import annotations

import json
import sys
from contextlib import suppress
from dataclasses import dataclass
from importlib import import_module
from typing import Any, ClassVar, Final
from uuid import UUID

from celery import exceptions
from celery.utils.serialization import create_exception_cls
from kombu.utils import json as kombu_json

_CELERYS_MODULES: Final = ("callboard.celery.exceptions", "callboard.celery.timelimits")
"""Stored exceptions name these modules for the classes of `celery.exceptions`."""


def for_message(stored: Any) -> Any:
    """Return a stored value for a message. Other marks stay, and the receiver decodes them."""
    match stored:
        case {"__type__": "int", "__value__": str(text)}:
            return int(text, 16)
        case {"__type__": "uuid", "__value__": str(text)}:
            return UUID(text)
        case dict():
            return {key: for_message(one) for key, one in stored.items()}
        case list():
            return [for_message(one) for one in stored]
        case _:
            return stored


def decoded(stored: Any) -> Any:
    """Return a stored value as the reader of a result gets it."""
    return with_rows(json.loads(kombu_json.dumps(for_message(stored)), object_hook=_decode_mark))


def _decode_mark(fields: dict[str, Any]) -> Any:
    with suppress(ValueError, TypeError, ArithmeticError):  # the application's own dict may have these keys
        return kombu_json.object_hook(fields)
    return fields


def to_stored(value: Any) -> Any:
    """Return a task's result in the stored form."""
    return json.loads(kombu_json.dumps(value), object_hook=_stored_mark, parse_int=_stored_int)


def _stored_mark(fields: dict[str, Any]) -> Any:
    match fields:
        case {"__type__": "bytes" | "base64", "__value__": _}:
            return kombu_json.object_hook(fields)
        case {"__type__": "uuid", "__value__": {"hex": str(text)}}:
            return {"__type__": "uuid", "__value__": text}
        case _:
            return fields


def _stored_int(text: str) -> Any:
    number = int(text)
    return number if -(1 << 63) <= number < 1 << 64 else {"__type__": "int", "__value__": hex(number)}


@dataclass
class Row:
    """A Django row in a message. It is read only as its task starts, since a worker's main process decodes it too."""

    name: str
    is_in_use: ClassVar[bool] = False
    """This process has decoded one. Others need not search their tasks' arguments."""

    @classmethod
    def from_mark(cls, name: str) -> Row:
        """Decode a mark's value."""
        cls.is_in_use = True
        return cls(name)

    def read(self) -> Any:
        """Return the model's instance. Raises LookupError, and the model's DoesNotExist."""
        label, _, key = self.name.partition(":")
        return import_module("django.apps").apps.get_model(label)._base_manager.get(pk=key)  # noqa: SLF001 - documented


kombu_json.register_type(Row, "django-row", lambda row: row.name, Row.from_mark)


def with_rows(value: Any) -> Any:
    """Return a value with each `Row` read. Raises as `Row.read`."""
    if not Row.is_in_use:
        return value
    if type(value) is dict:
        return {key: with_rows(one) for key, one in value.items()}
    if type(value) in (list, tuple):
        return type(value)(map(with_rows, value))
    return value.read() if isinstance(value, Row) else value


def exception_of(fields: dict[str, Any]) -> BaseException:
    """Rebuild an exception, in its own class if that is loaded. Nothing is imported, and no own constructor runs."""
    name, module = str(fields["exc_type"]), str(fields.get("exc_module") or "builtins")
    message = decoded(fields.get("exc_message", []))
    args: list[Any] = message if isinstance(message, list) else [message]
    kind: Any = exceptions if module in _CELERYS_MODULES else sys.modules.get(module)
    for part in name.split("."):
        kind = getattr(kind, "__dict__", {}).get(part)
    if isinstance(kind, type) and issubclass(kind, Exception):
        with suppress(Exception):  # the class may need more than was stored
            return _rebuilt(kind, args, decoded(fields.get("exc_attributes") or {}))
    error: BaseException = create_exception_cls(name.rpartition(".")[2], exceptions.__name__)(*args)
    return error


def _rebuilt(kind: type[Exception], args: list[Any], attributes: dict[str, Any]) -> Exception:
    base: Any = next(one for one in kind.__mro__ if one.__module__ == "builtins")  # it fills fields such as `errno`
    error: Exception = base.__new__(kind, *args)
    base.__init__(error, *args)
    vars(error).update({name: value for name, value in attributes.items() if not callable(getattr(kind, name, None))})
    str(error)
    return error
