"""The search for members of a JSON value that its type has no field for. msgspec and pydantic skip them."""

from __future__ import annotations

from dataclasses import fields, is_dataclass
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, cast

import msgspec
from msgspec import Raw, inspect

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

_members: Final = msgspec.json.Decoder(dict[str, Raw]).decode
_items: Final = msgspec.json.Decoder(list[Raw]).decode


def is_model(kind: object) -> bool:
    """Return whether this is a model of pydantic 2, or its class."""
    return hasattr(kind, "model_validate_json")


def unknown_fields(given: Raw, kind: inspect.Type, path: str) -> Iterator[tuple[str, str]]:
    """Yield the path and error of each member that a type has no field for, in JSON that was decoded as that type."""
    if b"{" not in (data := bytes(given)):
        return
    first = data[:1]
    del data  # each level would keep a copy
    match kind, first:
        case inspect.Metadata(type=inner), _:
            yield from unknown_fields(given, inner, path)
        case inspect.UnionType(types=alternatives), _:
            for one in alternatives:  # by msgspec's rules for unions, at most one of them applies
                yield from unknown_fields(given, one, path)
        case inspect.DictType(value_type=inner), b"{":
            for name, member in _members(given).items():
                yield from unknown_fields(member, inner, f"{path}.{name}")
        case inspect.DataclassType() | inspect.TypedDictType() | inspect.StructType(array_like=False) as record, b"{":
            yield from _unknown_members(_members(given), record, path)
        case _, b"[":
            for index, (item, inner) in enumerate(_typed_items(given, kind)):
                yield from unknown_fields(item, inner, f"{path}[{index}]")
        case _:
            pass


def _typed_items(given: Raw, kind: inspect.Type) -> Iterator[tuple[Raw, inspect.Type]]:
    match kind:
        case inspect.CollectionType(item_type=inner) if not isinstance(inner, inspect.CustomType):
            yield from ((item, inner) for item in _items(given))
        case inspect.TupleType():
            yield from zip(_items(given), kind.item_types, strict=False)
        case inspect.NamedTupleType() | inspect.StructType(array_like=True, tag=None):
            yield from zip(_items(given), (field.type for field in kind.fields), strict=False)
        case _:
            pass


def _unknown_members(
    members: dict[str, Raw], kind: inspect.DataclassType | inspect.TypedDictType | inspect.StructType, path: str
) -> Iterator[tuple[str, str]]:
    if (
        isinstance(kind, inspect.StructType)
        and kind.tag_field is not None
        and kind.tag_field in members
        and msgspec.json.decode(members.pop(kind.tag_field)) != kind.tag
    ):
        return
    types = {field.encode_name: field.type for field in kind.fields}
    for name, member in members.items():
        if name in types:
            yield from unknown_fields(member, types[name], f"{path}.{name}")
        else:
            yield f"{path}.{name}", f"no such field; it takes {', '.join(types) or 'none'}"


def ignored_fields(given: Raw, value: Any, path: str = "") -> Iterator[tuple[str, str | None]]:
    """Yield the path of each member that pydantic has ignored, and the omitted field that it misspells, if any."""
    first = memoryview(given)[:1].tobytes()
    kind: Any = value.__class__
    if getattr(kind, "__pydantic_root_model__", False):
        yield from ignored_fields(given, value.root, path)
    elif first == b"[" and kind in (list, tuple) and b"{" in bytes(given):
        for index, (item, made) in enumerate(zip(_items(given), value, strict=False)):
            yield from ignored_fields(item, made, f"{path}[{index}]")
    elif first == b"{" and kind is dict:
        for (name, member), made in zip(_members(given).items(), value.values(), strict=False):
            yield from ignored_fields(member, value.get(name, made), f"{path}.{name}")
    elif first == b"{" and (attributes := _attributes(kind)) is not None:
        members = _members(given)
        omitted = {} if members.keys() <= attributes.keys() else _omitted(value, attributes, members)
        for name, member in members.items():
            if name in attributes:
                yield from ignored_fields(member, getattr(value, attributes[name], None), f"{path}.{name}")
            elif name not in (getattr(value, "model_extra", None) or ()):
                yield f"{path}.{name}", omitted.get(_folded(name))


def _omitted(value: Any, attributes: Mapping[str, str], members: Collection[str]) -> dict[str, str]:
    """Return the JSON names of the fields that have their defaults, by their folded names and aliases."""
    if is_model(value):
        omitted = set(attributes.values()) - value.model_fields_set
    else:
        omitted = {one.name for one in fields(value) if getattr(value, one.name, None) is one.default}
    return {
        _folded(spelling): name
        for name, attribute in attributes.items()
        if attribute in omitted and name not in members
        for spelling in (name, attribute)
    }


def _folded(name: str) -> str:
    return name.replace("_", "").replace("-", "").casefold()


@lru_cache(maxsize=1_024)
def _attributes(kind: Any) -> dict[str, str] | None:
    """Map the JSON names of a model's or dataclass's fields to its attributes."""
    declared = kind.model_fields if is_model(kind) else getattr(kind, "__pydantic_fields__", None)
    if declared is None:
        return {one.name: one.name for one in fields(kind)} if is_dataclass(kind) else None
    config = kind.model_config if is_model(kind) else getattr(kind, "__pydantic_config__", {})
    found: dict[str, str] = {}
    for name, field in cast("dict[str, Any]", declared).items():
        alias: Any = field.validation_alias or name
        for one in getattr(alias, "choices", [alias]):
            found |= {one: name} if isinstance(one, str) else {one.path[0]: ""}  # a path's start is not the value
        if config.get("populate_by_name") or config.get("validate_by_name"):
            found[name] = name
    return found
