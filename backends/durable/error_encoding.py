"""A step's exception as plain data. `step_failures.py` rebuilds it.

An object is `["object", class name, fields, facts]`. A stored one may lack its facts.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import is_dataclass
from decimal import Decimal
from enum import Enum
from functools import partial
from pathlib import Path
from typing import Any, Final

from callboard.backends.durable.error_objects import (
    NotStored,
    fields_of,
    is_model,
    is_record,
    lookup,
    name_of,
)
from callboard.backends.durable.step_values import tag
from callboard.backends.interpreter.frames import modules_passed
from callboard.core.codec import decode, encode
from callboard.core.text.printable import storable

TEXT_MAX: Final = 2_000
COLLECTIONS: Final[dict[str, Any]] = {"set": set, "frozenset": frozenset, "dict": dict, "Path": Path}
_MAX_BYTES: Final = 60 << 10
_VALUE_MAX_BYTES: Final = 16 << 10
_DEPTH_MAX: Final = 3
_RECORD_DEPTH: Final = 0.25
"""The share of a level that a dataclass or model takes. Other objects lead to clients and connections."""
_OBJECTS_MAX: Final = 1_000
_SECRET: Final = re.compile(r"(?i)password|secret|api.?key|token$|authorization|cookie")
_SECRET_IN_TEXT: Final = re.compile(r"(?i)password|secret|key|token|authorization|cookie|bearer|://\S*[@?]")
_BUILTIN_FIELDS: Final = {
    OSError: ("errno", "strerror", "filename", "filename2"),
    ImportError: ("name", "path"),
    UnicodeError: ("encoding", "object", "start", "end", "reason"),
    SyntaxError: ("msg", "lineno", "offset"),
    StopIteration: ("value",),
    AttributeError: ("name",),
    NameError: ("name",),
}


def encode_failure(error: BaseException) -> bytes:
    """Encode an exception with its arguments, attributes and cause, as far as they fit."""
    for depth, value_bytes in (*((depth, _VALUE_MAX_BYTES) for depth in range(_DEPTH_MAX, 0, -1)), (1, 256)):
        with suppress(Exception):  # too large, or user code has raised: store less
            return _readable(_Encoder(error, value_bytes).error(error, depth), _MAX_BYTES)
    return encode([class_names(type(error)), text_of(error), [text_of(error)], {}, None, {"cut": True}])


def _readable(plain: object, max_bytes: int) -> bytes:
    data = encode(plain, max_bytes=max_bytes)
    decode(data)
    return data


def class_names(kind: type) -> list[str]:
    """Return the names by which an `except` can catch this class."""
    return [name_of(base) for base in kind.__mro__ if issubclass(base, Exception)]


def text_of(error: BaseException) -> str:
    """Return the stored part of an error's text."""
    with suppress(Exception):  # its __str__ is user code
        return storable(str(error)[:TEXT_MAX])
    return type(error).__name__


def is_validation_error(kind: type) -> bool:
    """Return True for pydantic's, which has no attributes and no usual constructor."""
    return kind.__module__.startswith("pydantic_core") and kind.__name__ == "ValidationError"


class _Encoder:
    def __init__(self, error: BaseException, value_bytes: int) -> None:
        self._value_bytes = value_bytes
        self._objects = self._secrets = 0
        self._owners = [type(error)]
        self._modules = modules_passed(error) | modules_passed(error.__cause__)

    def error(self, error: Any, depth: float) -> list[Any]:
        kind = error.__class__
        fields = {
            name: value
            for base in kind.__mro__
            for name in _BUILTIN_FIELDS.get(base, ())
            if (value := getattr(error, name, None)) is not None
        } | fields_of(error)
        if issubclass(kind, BaseExceptionGroup):
            args = [error.message, ["list", *(["error", self.error(part, depth)] for part in error.exceptions)]]
        else:
            args = [self.value(arg, depth) for arg in error.args]
        stored = {
            name: self.value(value, depth)
            for name, value in fields.items()
            if name == "__notes__" or not name.startswith("__")
        }
        more: dict[str, Any] = {}
        if is_validation_error(kind):
            more = {"title": error.title, "errors": ["list", *(self._detail(one, depth) for one in error.errors())]}
        if lookup(name_of(kind)) is kind:  # else a function or a library makes the class when it is needed
            more["named"] = True
        if depth > 1 and not error.__suppress_context__:
            more["context"] = self.value(error.__context__, depth)
        cause = self.value(error.__cause__, depth) if depth > 1 else None
        return [class_names(kind), text_of(error), args, stored, cause, more]

    def _detail(self, detail: Mapping[str, Any], depth: float) -> dict[str, Any]:
        """Encode one of pydantic's errors. Its input may be a whole request."""
        is_secret = _SECRET_IN_TEXT.search(f"{detail['loc']} {detail['input']!r}")
        return {
            key: _opaque(part) if key == "input" and is_secret else self.value(part, depth)
            for key, part in detail.items()
            if key != "url"
        }

    def value(self, value: object, depth: float) -> Any:
        if not issubclass(type(value), NotStored):
            with suppress(Exception):  # too large, circular or no text: the placeholder says so if the job uses it
                plain = tag(value, partial(self._other, depth=depth))
                _readable(plain, self._value_bytes)
                return plain
        return _opaque(value)

    def _other(self, value: Any, depth: float) -> list[Any]:
        kind: Any = value.__class__
        self._objects += 1
        if (plain := _scalar(value)) is not None:
            return plain
        depth -= _RECORD_DEPTH if _is_data(kind) else 1
        if depth <= 0 or self._objects > _OBJECTS_MAX or kind is not type(value):
            return _opaque(value)
        if issubclass(kind, Exception):
            return ["error", self.error(value, depth)]
        if kind in COLLECTIONS.values():
            items = tag(list(value.items() if kind is dict else value), partial(self._other, depth=depth))
            return ["collection", kind.__name__, {}, items]
        if issubclass(kind, Mapping):
            fields = self._fields(value, depth)
            return ["headers" if all(name.swapcase() in value for name in fields) else "mapping", fields]
        return self._object(value, depth)

    def _fields(self, fields: Mapping[str, Any], depth: float) -> dict[str, Any]:
        secret = {
            name for name, part in fields.items() if part is not None and (name.startswith("_") or _SECRET.search(name))
        }
        self._secrets += len(secret)
        return {name: _opaque(part) if name in secret else self.value(part, depth) for name, part in fields.items()}

    def _object(self, value: Any, depth: float) -> list[Any]:
        kind, found, secrets = value.__class__, fields_of(value), self._secrets
        fields = self._fields({name: part for name, part in found.items() if not name.startswith("_")}, depth)
        facts = _opaque(value)[3] | {"hidden": [name for name in found if name not in fields]}
        if is_record(kind) and not facts["hidden"]:
            facts["record"] = sorted(value.model_fields_set) if is_model(kind) else []
        elif self._secrets == secrets:
            for form in (str, repr):
                with suppress(Exception):  # user code; the placeholder reports a missing text
                    if len(text := form(value)) <= TEXT_MAX and not _SECRET_IN_TEXT.search(text):
                        facts[form.__name__] = storable(text)
        if is_record(kind):
            facts["constant"] = self._constant_name(value)
        return ["object", kind.__name__, fields, facts]

    def _constant_name(self, value: object) -> str:
        """Return the name under which a module or class near the error has this very object, for `is`."""
        classes = [type(value), *self._owners]
        scopes: dict[str, Any] = {f"{name_of(kind)}.": kind for kind in classes}
        scopes |= {f"{name}:": sys.modules.get(name) for name in [*(one.__module__ for one in classes), *self._modules]}
        return next(
            (
                prefix + name
                for prefix, scope in scopes.items()
                for name, one in list(getattr(scope, "__dict__", {}).items())
                if one is value
            ),
            "",
        )


def _is_data(kind: type) -> bool:
    return is_model(kind) or kind in COLLECTIONS.values() or is_dataclass(kind)


def _scalar(value: Any) -> list[Any] | None:
    kind = value.__class__
    if issubclass(kind, Enum):
        return ["enum", name_of(kind), value.name, value.value if isinstance(value.value, int) else None]
    if kind is Decimal:
        return ["Decimal", str(value)]
    if issubclass(kind, Path):
        return ["collection", "Path", {}, str(value)]
    return ["class", name_of(value), {}] if issubclass(kind, type) else None


def _opaque(value: object) -> list[Any]:
    kind = type(value)
    if issubclass(kind, NotStored):
        return ["object", kind.__name__, {}, {}]
    facts: dict[str, Any] = {"classes": [name_of(base) for base in kind.__mro__]}
    # Other objects may compute their truth, as a query does.
    if kind.__module__ == "builtins" or not (hasattr(kind, "__bool__") or hasattr(kind, "__len__")):
        facts["bool"] = bool(value)
    return ["object", kind.__name__, {}, facts]
