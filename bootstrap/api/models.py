"""Validation by the application's pydantic models, with a bound on the errors that it collects.

The threat is a request that exhausts the server's memory. pydantic keeps an error for each invalid field of each item,
so a small list of empty objects can become millions of errors. Its only bound is `fail_fast`, which belongs to the
model's definition, and the application owns that. So a large body meets a second validator, built from a copy of the
model's schema with `fail_fast` on every collection.

pydantic has no public way to build one, so two of a model's private attributes are changed:

- `__pydantic_complete__` is False while the validator is built, or pydantic would reuse the model's own.
- `__pydantic_validator__` becomes a `_ValidatorSwitch` if the model has its own `__init__` or `model_validate_json`.
  Those must run, and they look the validator up on the class. The application's own calls still get the original.
"""

from __future__ import annotations

import threading
from contextvars import ContextVar
from functools import lru_cache
from typing import Any, Final, cast

from callboard.core.definitions.json_values import is_model

_ALL_ERRORS_MAX_BYTES: Final = 2_000
"""Longer input is validated only up to the first invalid item of each collection."""
_COLLECTIONS: Final = ("list", "tuple", "set", "frozenset", "dict")
_BUILDING: Final = threading.RLock()
_FAILS_FAST: Final = ContextVar("fails_fast", default=False)


def validate_model(kind: Any, data: bytes) -> Any:
    """Return the model for this JSON. Raises pydantic's ValidationError."""
    return kind.model_validate_json(data) if len(data) <= _ALL_ERRORS_MAX_BYTES else _validate_large(kind, data)


def validate_value(kind: Any, value: object) -> Any:
    """Return a root model of ours around a value that has its types already. Raises as `validate_model`."""
    return _fail_fast_validator(kind).validate_python(value)


def _validate_large(kind: Any, data: bytes) -> Any:
    validator, previous = _fail_fast_validator(kind), _FAILS_FAST.set(True)
    try:
        return kind.model_validate_json(data) if _has_overrides(kind) else validator.validate_json(data)
    finally:
        _FAILS_FAST.reset(previous)


def _has_overrides(kind: Any) -> bool:
    """Return True if the model has its own `__init__` or `model_validate_json`."""
    return is_model(kind) and (
        kind.__pydantic_custom_init__ or not kind.model_validate_json.__module__.startswith("pydantic.")
    )


class _ValidatorSwitch:
    """A model's `__pydantic_validator__`, which its overrides call. Outside `_validate_large` it is the original."""

    def __init__(self, original: Any) -> None:
        self._original = original

    def __get__(self, _instance: object, kind: Any) -> Any:
        return _fail_fast_validator(kind) if _FAILS_FAST.get() else self._original


@lru_cache(maxsize=1_024)
def _fail_fast_validator(kind: Any) -> Any:
    from pydantic_core import SchemaValidator  # noqa: PLC0415 - as above

    with _BUILDING:
        classes: set[Any] = set()
        schema = _with_fail_fast(kind.__pydantic_core_schema__, classes)
        for one in filter(_has_overrides, classes):
            if not isinstance(original := vars(one)["__pydantic_validator__"], _ValidatorSwitch):
                one.__pydantic_validator__ = _ValidatorSwitch(original)
        # For a class that is marked complete, pydantic reuses its validator and ignores the given schema.
        for one in classes:
            one.__pydantic_complete__ = False
        try:
            return SchemaValidator(schema)
        finally:
            for one in classes:
                one.__pydantic_complete__ = True


def _with_fail_fast(schema: Any, classes: set[Any]) -> Any:
    """Copy a core schema with `fail_fast` on each collection, and add its complete classes to `classes`."""
    if type(schema) in (list, tuple):
        return type(schema)(_with_fail_fast(one, classes) for one in schema)
    if type(schema) is not dict:
        return schema
    members = cast("dict[str, Any]", schema)
    kind = members.get("type")
    if getattr(members.get("cls"), "__pydantic_complete__", False):
        classes.add(members["cls"])
    # In a schema node, `default` and `metadata` hold the application's values, which may look like schemas.
    copy = {
        name: one if name in ("default", "metadata") and isinstance(kind, str) else _with_fail_fast(one, classes)
        for name, one in members.items()
    }
    return {**copy, "fail_fast": True} if kind in _COLLECTIONS else copy
