"""Serialisation of arguments and results, compatible with Celery's JSON.

JSON's own types stay as they are, tuples become lists, and keys become strings. A few more types are sent as a dict of
`__type__` and `__value__`, which can name only those in the table below. A Django model instance is sent as its model's
name and primary key, and the receiver reloads it.
"""

from __future__ import annotations

import sys
import uuid
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from callboard.celery.exceptions import EncodeError
from callboard.core.text.printable import quoted

if TYPE_CHECKING:
    from collections.abc import Callable

_MARK: Final = frozenset({"__type__", "__value__"})
_NAMES: Final[dict[type, str]] = {  # datetime before its base class, date
    datetime: "datetime",
    date: "date",
    time: "time",
    Decimal: "decimal",
    uuid.UUID: "uuid",
}
_ROW: Final = "django-row"


def _row_of(text: str) -> Any:
    """Read a row of one of the project's models. Raises LookupError, and the model's DoesNotExist."""
    label, _, key = text.partition(":")
    model: Any = import_module("django.apps").apps.get_model(label)
    return model._base_manager.get(pk=key)  # noqa: SLF001 - Django documents it


_DECODERS: Final[dict[str, Callable[[str], Any]]] = {
    "datetime": datetime.fromisoformat,
    "date": date.fromisoformat,
    "time": time.fromisoformat,
    "decimal": Decimal,
    "uuid": uuid.UUID,
    _ROW: _row_of,
    "int": partial(int, base=16),
}


def plain(value: Any) -> Any:
    """Convert a value to plain data.

    Raises:
        EncodeError: The value's type is not supported, nor by Celery's JSON.
    """
    if type(value) is int and not -(1 << 63) <= value < 1 << 64:  # beyond what a store's format has
        return {"__type__": "int", "__value__": hex(value)}
    if value is None or type(value) in (bool, int, float, str, bytes):
        return value
    if isinstance(value, dict):
        return {_key(key): plain(one) for key, one in value.items()}
    if isinstance(value, (list, tuple)):
        return [plain(one) for one in value]
    return _others(value)


def _others(value: Any) -> Any:
    if isinstance(value, (str, int, float)):  # an Enum among them, or a text that is marked as safe HTML
        if isinstance(value, Enum):
            return plain(value.value)
        return str(value) if isinstance(value, str) else int(value) if isinstance(value, int) else float(value)
    reduced = getattr(value, "__json__", None)
    if reduced is not None:
        return plain(reduced())
    for kind, name in _NAMES.items():
        if isinstance(value, kind):
            return {"__type__": name, "__value__": value.isoformat() if hasattr(value, "isoformat") else str(value)}
    if isinstance(value, (bytearray, memoryview)):
        return bytes(value)
    return _of_django(value)


def _of_django(value: Any) -> Any:
    """Convert a Django model instance or a lazy translation string."""
    model: Any = getattr(sys.modules.get("django.db.models"), "Model", None)
    if model is not None and isinstance(value, model):  # also behind a lazy proxy, such as request.user
        if value.pk is None:
            raise EncodeError(f"{quoted(value)} has no primary key yet, by which a node could read it: save it first")
        return {"__type__": _ROW, "__value__": f"{value._meta.label_lower}:{value.pk}"}  # noqa: SLF001 - Django documents it
    if type(value).__module__ == "django.utils.functional":
        return str(value)
    raise EncodeError(
        f"{type(value).__name__} is not plain data, and can't be sent to a node: {quoted(value)}; send "
        "what it is made of, such as an id"
    )


def _key(key: object) -> str:
    """Convert a dict key to a string, as JSON does."""
    if isinstance(key, Enum) and isinstance(key, (str, int)):
        key = key.value
    if isinstance(key, str):
        return str(key)
    if key is None or isinstance(key, bool):
        return {None: "null", True: "true", False: "false"}[key]
    if isinstance(key, (int, float)):
        return repr(key)
    raise EncodeError(f"the keys of a dict that is sent to a node must be strings, not {quoted(key)}")


def plain_or(value: Any, instead: Callable[[Any], Any]) -> Any:
    """Convert a value as `plain` does, or return `instead(value)` if that fails. For data that must not fail a task."""
    try:
        return plain(value)
    except (EncodeError, RecursionError):
        return instead(value)


def original(value: Any) -> Any:
    """Reverse `plain`, as far as JSON allows. A value that can't be decoded is returned unchanged."""
    if isinstance(value, list):
        return [original(one) for one in value]
    if not isinstance(value, dict):
        return value
    if value.keys() == _MARK:
        decode, text = _DECODERS.get(str(value["__type__"])), value["__value__"]
        with suppress(ValueError, ArithmeticError):
            return value if decode is None or not isinstance(text, str) else decode(text)
    return {key: original(one) for key, one in value.items()}
