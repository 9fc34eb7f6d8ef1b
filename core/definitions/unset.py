"""Unset fields of pydantic models. Their values are sent like all others, and their names separately.

A value from `default_factory` must arrive unchanged, and still be omitted by `model_dump(exclude_unset=True)`. The
names form a tree: the key "" holds a model's unset names, and a field's name or an element's index holds a subtree.
"""

from __future__ import annotations

from dataclasses import fields, is_dataclass
from typing import TYPE_CHECKING, Any, Final, cast

if TYPE_CHECKING:
    from collections.abc import Iterable

_SCALARS: Final = frozenset({type(None), bool, int, float, str, bytes})


def unset_in(value: Any) -> dict[str, Any]:
    """Return the tree of unset fields of an acyclic value. It is empty if all are set."""
    tree: dict[str, Any] = {key: found for key, part in _parts(value) if (found := unset_in(part))}
    if (given := _fields_set(value)) is not None and (names := [name for name in vars(value) if name not in given]):
        tree[""] = names
    return tree


def with_unset(value: Any, tree: object) -> Any:
    """Mark fields as unset in place, and return the value. Subtrees without a matching part are ignored."""
    if not tree or not isinstance(tree, dict):
        return value
    found = cast("dict[str, object]", tree)
    if (given := _fields_set(value)) is not None and isinstance(names := found.get(""), list):
        given.difference_update(map(str, cast("list[object]", names)))
    for key, part in _parts(value):
        with_unset(part, found.get(key))
    return value


def without_unset(plain: Any, tree: object) -> Any:
    """Return the plain data of a value without its unset fields. One with an alias that is another word stays."""
    if not tree or not isinstance(tree, dict):
        return plain
    found = cast("dict[object, Any]", tree)
    if isinstance(plain, list):
        return [without_unset(part, found.get(str(at))) for at, part in enumerate(cast("list[object]", plain))]
    if not isinstance(plain, dict):
        return plain
    parts = cast("dict[object, Any]", plain)
    if all(str(name).isdecimal() for name in found):  # a dict, not a model
        return {key: without_unset(part, found.get(str(at))) for at, (key, part) in enumerate(parts.items())}
    keys = {_folded(key): key for key in parts}

    def key_of(name: object) -> object:
        return name if str(name) in parts else keys.get(_folded(name))

    names = cast("list[object]", found[""]) if isinstance(found.get(""), list) else []
    unset, inner = {key_of(str(name)) for name in names}, {key_of(name): one for name, one in found.items()}
    return {key: without_unset(part, inner.get(key)) for key, part in parts.items() if key not in unset}


def _folded(name: object) -> str:
    """Return what `mail_address` has in common with its aliases `mailAddress` and `mail-address`."""
    return str(name).replace("_", "").replace("-", "").lower()


def _fields_set(value: Any) -> set[str] | None:
    """Return the mutable set of explicitly set fields of a pydantic 1 or 2 model, or None for other values."""
    name = "__pydantic_fields_set__" if hasattr(type(value), "__pydantic_fields_set__") else "__fields_set__"
    return cast("set[str]", getattr(value, name)) if hasattr(type(value), name) else None


def _parts(value: Any) -> list[tuple[str, Any]]:
    named: Iterable[tuple[object, Any]]
    if isinstance(value, dict):
        named = enumerate(cast("dict[object, Any]", value).values())
    elif isinstance(value, (list, tuple)):
        named = enumerate(cast("Iterable[Any]", value))
    elif isinstance(value, (set, frozenset)):
        named = enumerate(sorted(cast("Iterable[Any]", value), key=repr))
    elif is_dataclass(value):
        named = ((field.name, getattr(value, field.name, None)) for field in fields(value))
    else:
        named = () if _fields_set(value) is None else vars(value).items()
    return [(str(key), part) for key, part in named if type(part) not in _SCALARS]
