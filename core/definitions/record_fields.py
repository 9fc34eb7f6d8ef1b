"""The fields of a `TypedDict`, dataclass, named tuple, or class of attrs or msgspec. Models judge their own."""

from __future__ import annotations

import dataclasses
import typing
from functools import lru_cache
from typing import Any, NamedTuple


class Fields(NamedTuple):
    """The members of a record.

    Attributes:
        types: The annotation of each, by the name that it has in plain data.
        required: The keys that a `TypedDict` needs. Other classes check theirs when they are made.
        is_array: They are given in a list.
        is_open: It takes further members.
    """

    types: dict[Any, Any]
    required: frozenset[str] = frozenset()
    is_array: bool = False
    is_open: bool = False


@lru_cache(maxsize=1_024)
def fields_in(member: Any) -> Fields | None:
    """Return a record's fields. None for other types, and if its annotations can't be evaluated."""
    kind: Any = typing.get_origin(member) or member
    if hasattr(kind, "__pydantic_validator__") or hasattr(kind, "parse_obj"):
        return None
    try:
        hints = typing.get_type_hints(kind, include_extras=True)
    except NameError, TypeError:  # such as a name imported only for type checkers
        return None
    given = dict(zip(getattr(kind, "__parameters__", ()), typing.get_args(member), strict=False))
    if hasattr(kind, "__required_keys__"):
        return _of_typed_dict(kind, hints, given)
    hints = {name: with_types(hint, given) for name, hint in hints.items()}
    if hasattr(kind, "__struct_fields__"):
        config = kind.__struct_config__
        tag: dict[str, Any] = {} if config.tag is None else {config.tag_field: Any}
        types = dict(zip(kind.__struct_encode_fields__, map(hints.get, kind.__struct_fields__), strict=True))
        return Fields(tag | types, is_array=config.array_like)
    if hasattr(kind, "__attrs_attrs__"):
        names = [one.name for one in kind.__attrs_attrs__]
    elif dataclasses.is_dataclass(kind):
        names = [one.name for one in dataclasses.fields(kind)]
    elif hasattr(kind, "_field_defaults"):
        names = kind._fields
    else:
        return None
    return Fields({name: hints.get(name, Any) for name in names}, is_array=hasattr(kind, "_field_defaults"))


def _of_typed_dict(kind: Any, hints: dict[str, Any], given: dict[Any, Any]) -> Fields:
    """Read `Required` and `NotRequired` anew: the class overlooks them in annotations that are text."""
    marks = {name: typing.get_origin(hint) for name, hint in hints.items()}
    required = frozenset(
        name
        for name, mark in marks.items()
        if mark is typing.Required or (name in kind.__required_keys__ and mark is not typing.NotRequired)
    )
    types = {name: with_types(hint, given) for name, hint in typing.get_type_hints(kind).items()}
    extra = getattr(kind, "__extra_items__", None)
    return Fields(types, required, is_open=extra is not None and "NoExtraItems" not in repr(extra))


def with_types(hint: Any, given: dict[Any, Any]) -> Any:
    """Replace the type variables of a generic class or alias."""
    if isinstance(hint, typing.TypeVar):
        return given.get(hint, Any)
    variables = getattr(hint, "__parameters__", ()) if typing.get_args(hint) else ()
    return hint[tuple(given.get(one, Any) for one in variables)] if variables else hint
