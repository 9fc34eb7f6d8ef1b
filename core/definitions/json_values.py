"""The comparison of JSON with the value that was made of it, for what got lost: members and digits."""

from __future__ import annotations

import re
from dataclasses import fields, is_dataclass
from decimal import Decimal
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, cast, get_args

import msgspec

from callboard.core.definitions.annotations import Misfit

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

_FRACTION: Final = re.compile(rb"(?<![\d.])-?\d++[.eE][-+.eE\d]*+")
_exact: Final = msgspec.json.Decoder(float_hook=Decimal).decode
_UNKNOWN: Final = "is unknown: no such field"


def is_model(kind: object) -> bool:
    """Return whether this is a model of pydantic 2, or its class."""
    return hasattr(kind, "model_validate_json")


def parsed(data: bytes) -> Any:
    """Return the value of JSON. Raises Misfit."""
    try:
        return msgspec.json.decode(data)
    except msgspec.DecodeError, RecursionError:
        raise Misfit("is no JSON") from None


def with_decimals(data: bytes, made: Any) -> Any:
    """Parse JSON again, with a `Decimal` wherever `made` has one. Return None if floats have lost no digit of those."""
    if not any(_is_rounded(number[0].decode()) for number in _FRACTION.finditer(data)):
        return None
    changed: list[bool] = []

    def restored(given: Any, value: Any) -> Any:
        if type(given) is Decimal:
            value = _root(value)
            if not isinstance(value, Decimal):
                return float(given)
            if str(value) != str(given) and not changed:
                changed.append(True)
        elif type(given) in (list, dict):
            for key, part in _pairs(given, value):
                given[key] = restored(given[key], part)
        return given

    exact = restored(_exact(data), made)
    return exact if changed else None


def _is_rounded(number: str) -> bool:
    try:
        return repr(float(number)) != number
    except ValueError:  # it is a part of a string
        return False


def _root(value: Any) -> Any:
    return _root(value.root) if getattr(value.__class__, "__pydantic_root_model__", False) else value


def _pairs(given: Any, value: Any) -> Iterator[tuple[Any, Any]]:
    """Yield each key or index of a list or dict with the part that was made of it, or None."""
    value = _root(value)
    kind: Any = value.__class__
    if issubclass(given.__class__, dict):
        if issubclass(kind, dict):
            in_order = iter(value.values())  # for keys that were converted
            yield from ((key, value.get(key, next(in_order, None))) for key in given)
        else:
            attributes = _attributes(kind) or {}
            yield from ((key, getattr(value, attributes.get(key, ""), None)) for key in given)
        return
    items: Any = value if issubclass(kind, (list, tuple)) else ()
    if issubclass(kind, (set, frozenset)):  # without an order, one item stands for all
        items = [next(iter(value), None)] * len(given)
    yield from ((at, items[at] if at < len(items) else None) for at in range(len(given)))


def count_ignored(given: Any, value: Any, path: str = "", *, is_spared: bool = False, model: Any = None) -> int:
    """Return the number of members that pydantic has ignored, in models that are meant to.

    `model` is the class of the nearest model around the value.

    Raises:
        Misfit: A model has dropped a member by default, or one that misspells a field.
    """
    if not isinstance(given, (list, dict)):
        return 0
    model = value.__class__ if is_model(value) else model
    value, count = _root(value), 0
    members: Any = given
    kind: Any = value.__class__
    attributes = _attributes(kind) if isinstance(given, dict) else None
    is_spared = is_spared or (attributes is not None and _reads_others(kind))
    if attributes is not None and not members.keys() <= attributes.keys():
        omitted = _omitted(value, attributes, members)
        computed: Mapping[str, Any] = getattr(kind, "model_computed_fields", {})  # a model's dump has them
        kept = {*(getattr(value, "model_extra", None) or ()), *computed, *(one.alias for one in computed.values())}
        for name in members:
            if name in attributes or name in kept:
                continue
            if meant := omitted.get(_folded(name)):
                raise Misfit(f"{_UNKNOWN}; did you mean {meant}?", f"{path}.{name}")
            if not is_spared and _config(kind).get("extra") != "ignore":
                remedy = f'to drop others, give {kind.__name__} extra="ignore"'
                raise Misfit(f"{_UNKNOWN}; it takes {', '.join(attributes) or 'none'}; {remedy}", f"{path}.{name}")
            count += 1
    if kind is dict and isinstance(given, dict) and not is_spared and _has_typed_dict(model):
        _check_kept(members, value, path)
    for key, part in _pairs(members, value):
        if part is not None and isinstance(members[key], (list, dict)):
            place = f"{path}.{key}" if isinstance(given, dict) else f"{path}[{key}]"
            ignores = is_spared or (_config(kind).get("extra") == "ignore" and not is_model(part))
            count += count_ignored(members[key], part, place, is_spared=ignores, model=model)
    return count


def _check_kept(given: dict[Any, Any], made: dict[Any, Any], path: str) -> None:
    if given.keys() > made.keys():
        raise Misfit(_UNKNOWN, f"{path}.{min(map(str, given.keys() - made.keys()))}")


@lru_cache(maxsize=1_024)
def _has_typed_dict(model: Any) -> bool:
    """Return True if a model's field has a `TypedDict`, whose unknown keys pydantic drops too."""
    found = [field.annotation for field in getattr(model, "model_fields", {}).values()]
    for annotation in found:
        found += get_args(annotation)
    return any(hasattr(one, "__required_keys__") for one in found)


def _config(kind: Any) -> Mapping[str, Any]:
    found: Mapping[str, Any] = getattr(kind, "model_config" if is_model(kind) else "__pydantic_config__", {})
    return found


@lru_cache(maxsize=1_024)
def _reads_others(kind: Any) -> bool:
    """Return True if a model's own code sees the members before pydantic, and so may use those without a field."""
    if (decorators := getattr(kind, "__pydantic_decorators__", None)) is None:
        return False
    validators = (decorators.model_validators, decorators.field_validators, decorators.root_validators)
    return getattr(kind, "__pydantic_custom_init__", False) or any(
        one.info.mode != "after" for found in validators for one in found.values()
    )


def _omitted(value: Any, attributes: Mapping[str, str], members: Collection[str]) -> dict[str, str]:
    """Return the JSON names of the fields that have their defaults, by their folded names and aliases."""
    if is_model(value):
        omitted = set(attributes.values()) - value.model_fields_set
    else:
        declared = fields(value) if is_dataclass(value) else ()
        omitted = {one.name for one in declared if getattr(value, one.name, None) is one.default}
    return {
        _folded(spelling): name
        for name, attribute in attributes.items()
        if attribute in omitted and name not in members
        for spelling in (name, attribute)
    }


def _folded(name: object) -> str:
    return str(name).replace("_", "").replace("-", "").casefold()


@lru_cache(maxsize=1_024)
def _attributes(kind: Any) -> dict[str, str] | None:
    """Map the JSON names of a record's fields to its attributes."""
    declared = kind.model_fields if is_model(kind) else getattr(kind, "__pydantic_fields__", None)
    if hasattr(kind, "__struct_fields__"):
        return dict(zip(kind.__struct_encode_fields__, kind.__struct_fields__, strict=True))
    if declared is None:
        plain = fields(kind) if is_dataclass(kind) else getattr(kind, "__attrs_attrs__", None)
        return None if plain is None else {one.name: one.name for one in plain}
    config = _config(kind)
    found: dict[str, str] = {}
    for name, field in cast("dict[str, Any]", declared).items():
        alias: Any = field.validation_alias or name
        for one in getattr(alias, "choices", [alias]):
            found |= {one: name} if isinstance(one, str) else {one.path[0]: ""}  # a path's start is not the value
        if config.get("populate_by_name") or config.get("validate_by_name"):
            found[name] = name
    return found
