"""The rule by which a job gets the types that it declares: a value fits, is converted, or is refused.

A value that fits any type of its annotation stays the same object. Otherwise msgspec converts the parts that do not
fit. Only plain data is judged: other objects are left to the encoding, which refuses what would not arrive as it is.
The push, the commands, the HTTP API and the nodes all use this rule. They differ only in their `Source`.
"""

from __future__ import annotations

import typing
from abc import ABCMeta
from collections import abc
from contextlib import suppress
from dataclasses import is_dataclass
from enum import Enum
from functools import cached_property, partial
from itertools import chain, repeat
from typing import Any, Final

from callboard.core.definitions.annotations import (
    LISTS,
    MAPS,
    Misfit,
    Source,
    TextForList,
    is_non_plain,
    label,
    unaliased,
)
from callboard.core.definitions.custom_types import converters
from callboard.core.definitions.record_fields import Fields, fields_in

_SCALARS: Final = (str, int, float, type(None), bool, bytes)
_SETS: Final = (set, frozenset, abc.Set, abc.MutableSet)
_CONTAINERS: Final = (*LISTS, *MAPS, *_SETS, tuple)
PLAIN_CLASSES: Final = (*_SCALARS, list, tuple, dict, set, frozenset)
_ALSO_FITS: Final[dict[type, tuple[type, ...]]] = {int: (bool,), float: (int, bool), bytes: (bytearray, memoryview)}
_SIZED: Final = frozenset({str, bytes, list, dict})
_TEXT: Final = frozenset({str})
_values: Final = dict[Any, Any].values
_CLASS_MARKS: Final = ("__fspath__", "parse_obj", "__struct_fields__", "__attrs_attrs__", "_field_defaults")
_FEW: Final = 16
"""Up to this many values, a loop is faster than a look at their classes."""
_EXACT_MAX: Final = 1 << 53
"""From here on, a float stands for several integers."""
CODE: Final = Source()
TEXT: Final = Source(is_text=True)


class _OtherLength(Misfit):
    """A list or tuple with more or fewer items than its annotation has."""


class Rule:
    """The conversion of values to one annotation.

    Attributes:
        fitting: The classes whose instances all fit, so that they need no closer look.
        takes_all: The annotation has a type that can't be judged, such as `Any`, a protocol or a registered class.
        literals: The values that its `Literal`s allow.
    """

    def __init__(self, annotation: Any) -> None:
        """Read the annotation's outermost types."""
        self._members = list(unaliased(annotation, literals=True))
        scalars = tuple(kind for one in self._members if one in _SCALARS for kind in (one, *_ALSO_FITS.get(one, ())))
        self.literals = [value for one in self._members if _is_literal(one) for value in typing.get_args(one)]
        self._typed_literals = {(type(value), value) for value in self.literals if type(value) in _SCALARS}
        self._others = [one for one in self._members if one not in _SCALARS and not _is_literal(one)]
        self.takes_all = not all(_is_container(one) or _is_made(one) for one in self._others)
        self._classes = (*scalars, *(_origin(one) for one in self._others if _is_made(one)))
        self.fitting = frozenset((*scalars, *(one for one in self._others if isinstance(one, type))))

    def apply(self, value: Any, source: Source = CODE) -> Any:
        """Return the value itself if it fits, and otherwise converted. Raises Misfit."""
        if type(value) in self.fitting or self._fits_whole(value, source):
            return value
        rebuilt: list[Any] = []
        failures: list[Misfit] = []
        for member, parts in self._containers:
            try:
                rebuilt.append(_with_parts(value, member, parts, source))
            except Misfit as failure:
                failures.append(failure)
            else:
                if rebuilt[-1] is value:
                    return value
        if rebuilt:
            return rebuilt[0]
        if int in self._members and isinstance(value, float) and value.is_integer() and abs(value) < _EXACT_MAX:
            return int(value)
        return self._made(value, failures, source)

    def from_json(self, data: bytes, source: Source) -> Any:
        """Apply the rule to JSON, whose numbers keep their digits where they become a `Decimal`. Raises Misfit."""
        from callboard.core.definitions.json_values import parsed, with_decimals  # noqa: PLC0415 - it loads msgspec

        source = source._replace(is_json=True)
        made = self.apply(parsed(data), source)
        if (exact := with_decimals(data, made)) is None:
            return made
        del made  # it may be large
        return self.apply(exact, source)

    def _fits_whole(self, value: Any, source: Source) -> bool:
        """Return True if the value stays, whatever its parts are."""
        if isinstance(value, self._classes):
            return True
        if self.takes_all and (not source.is_text or any(map(_is_open, self._others))):
            return True
        if alike := [one for one in self.literals if type(one) is type(value)]:
            return value in alike
        return not isinstance(value, PLAIN_CLASSES)

    def _made(self, value: Any, failures: list[Misfit], source: Source) -> Any:
        """Make the first type that uses all members of the value, or else the one that ignores the fewest."""
        reasons = [failure for failure in failures if failure.path]
        if source.is_text and not source.is_json and isinstance(value, str) and value.lstrip()[:1] in ("{", "["):
            try:
                return self.from_json(value.encode(errors="replace"), source)
            except Misfit as failure:
                reasons += [failure] if failure.path or isinstance(failure, _OtherLength) else []
        best: tuple[Any, int] | None = None
        for member in self._members:
            try:
                found = self._as_one(value, member, source)
            except Misfit as failure:
                is_refused_whole = isinstance(value, (dict, list)) and failure.detail != str(failure)  # by its own code
                reasons += [failure] if failure.path or is_refused_whole else []
            else:
                if found is not None and (best is None or found[1] < best[1]):
                    best = found
                if best is not None and not best[1]:
                    break
        if best is not None:
            return best[0]
        lengths = [failure for failure in failures if isinstance(failure, _OtherLength)]
        raise next(chain(reasons, lengths), None) or self._misfit(value, failures)

    def _as_one(self, value: Any, member: Any, source: Source) -> tuple[Any, int] | None:
        """Return the value as one type, with the number of members that models ignore, or None. Raises Misfit."""
        from callboard.core.definitions.typed_values import made_from  # noqa: PLC0415 - it loads msgspec

        if _is_literal(member):
            for one in typing.get_args(member):
                with suppress(Misfit):
                    if isinstance(value, bool) is isinstance(one, bool) and Rule(type(one)).apply(value, source) == one:
                        return one, 0
            return None
        if member in self._records:
            value = _with_fields(value, *self._records[member], source)
        is_parsed = isinstance(value, str) and (source.is_text or (source.is_json and member is bytes))
        if _is_made(member) or (is_parsed and member is not type(None) and not _is_container(member)):
            return made_from(value, member, source)
        return None

    def _misfit(self, value: Any, failures: list[Misfit]) -> Misfit:
        wanted = " or ".join(map(_wanted, self._members))
        if any(type(one) is type(value) for one in self.literals):
            return Misfit(f"must be {wanted}, not another {type(value).__name__}")
        if isinstance(value, str) and any(map(_is_made, self._others)):
            return Misfit(f"must be {wanted}, and the str that was given can't be read as that")
        kind = TextForList if any(isinstance(one, TextForList) for one in failures) else Misfit
        return kind(f"must be {wanted}, not {type(value).__name__}")

    @cached_property
    def _records(self) -> dict[Any, tuple[Fields, dict[Any, Rule]]]:
        """The fields of each class that msgspec makes of named members, with their rules."""
        found = {member: fields_in(member) for member in self._others if _is_made(member)}
        return {member: (fields, _rules(fields.types)) for member, fields in found.items() if fields is not None}

    @cached_property
    def _required(self) -> frozenset[str]:
        """The keys that a dict needs to fit each `TypedDict`."""
        return frozenset(key for one in self._others if _is_typed_dict(one) for key in _fields_of_dict(one).required)

    @cached_property
    def _containers(self) -> list[tuple[Any, dict[Any, Rule]]]:
        """Each container with the rules of its parts, by position or key. It is lazy, since a type may be recursive."""
        return [(member, _rules(_parts(member))) for member in self._others if _is_container(member)]

    def room_after(self, values: abc.Collection[Any], room_bytes: int, depth: int) -> int:
        """Subtract the least size of plain values that fit. The result is negative if they need a closer look."""
        plain_parts = self._plain_parts
        if len(values) > _FEW and not self.takes_all and plain_parts.keys() >= (kinds := set(map(type, values))):
            return self._room_after_many(values, kinds, room_bytes, depth)
        for value in values:
            kind: Any = type(value)
            if (parts := plain_parts.get(kind)) is None:
                if kind not in _SCALARS or (kind, value) not in self._typed_literals:
                    return -1
            elif kind in _SIZED:
                room_bytes -= len(value)
                if not parts:
                    continue
                if room_bytes < 0 or not depth:
                    return -1
                if kind is list:
                    room_bytes = parts[...].room_after(value, room_bytes, depth - 1)
                else:
                    room_bytes = self._room_after_dict(value, parts, room_bytes, depth - 1)
        return room_bytes

    def _room_after_dict(self, value: dict[Any, Any], parts: dict[Any, Rule], room_bytes: int, depth: int) -> int:
        if ... in parts:
            return (
                parts[...].room_after(value.values(), room_bytes, depth) if _TEXT.issuperset(map(type, value)) else -1
            )
        if not self._required.issubset(value):
            return -1
        for key, part in value.items():
            if (rule := parts.get(key)) is None:
                return -1
            kind: Any = type(part)
            if kind in rule.fitting and kind in _SCALARS:  # spares most members a call
                room_bytes -= len(part) if kind in _SIZED else 0
            else:
                room_bytes = rule.room_after((part,), room_bytes, depth)
        return room_bytes

    def _room_after_many(self, values: abc.Collection[Any], kinds: set[type], room_bytes: int, depth: int) -> int:
        """Judge values a level at a time and by their classes, so that a long list costs no call for each item."""
        for kind in kinds & _SIZED:
            alike: abc.Collection[Any] = (
                values if len(kinds) == 1 else [value for value in values if type(value) is kind]
            )
            room_bytes -= sum(map(len, alike))
            if room_bytes < 0 or not depth:
                return -1
            if kind is dict and self._required and not all(map(self._required.issubset, alike)):
                return -1
            if parts := self._plain_parts[kind]:
                room_bytes = _room_after_parts(alike, kind, parts, room_bytes, depth - 1)
        return room_bytes

    @cached_property
    def _plain_parts(self) -> dict[type, dict[Any, Rule]]:
        """The plain classes that may fit, each with the rules of its parts: by key, or one for all under `...`."""
        if self.takes_all:
            return {**{kind: {} for kind in _SCALARS}, list: {...: ANY}, dict: {...: ANY}}
        found: dict[type, dict[Any, Rule]] = {kind: {} for kind in self.fitting.intersection(_SCALARS)}
        for member, parts in self._containers:
            if _origin(member) in LISTS:
                found[list] = {...: parts.get(0, ANY)}
            elif _is_typed_dict(member):
                found[dict] = parts or {...: ANY}
            elif _origin(member) in MAPS and (not parts or parts[0].takes_all or str in parts[0].fitting):
                found[dict] = {...: parts.get(1, ANY)}
        return found

    def each(self, values: abc.Collection[Any], source: Source, place: _Place) -> list[Any] | None:
        """Apply the rule to many values. Return None if all fit."""
        if (self.takes_all and not source.is_text) or self.fitting.issuperset(map(type, values)):
            return None
        return _applied(repeat(self), values, source, place)


_Place = abc.Callable[[int], tuple[str, str]]
"""Gives the `path` and the `field` of a `Misfit` for a part's position."""


def _item(at: int) -> tuple[str, str]:
    return f"[{at}]", f"[{at}]"


def _member(names: abc.Iterable[str], at: int) -> tuple[str, str]:
    name = list(names)[at]
    return f".{name}", f".{name}"


def _room_after_parts(
    containers: abc.Collection[Any], kind: type, parts: dict[Any, Rule], room_bytes: int, depth: int
) -> int:
    """Apply `room_after` to the items of lists, or the values of dicts."""
    if kind is list:
        return parts[...].room_after(list(chain.from_iterable(containers)), room_bytes, depth)
    if not _TEXT.issuperset(map(type, chain.from_iterable(containers))):
        return -1
    if ... in parts:
        return parts[...].room_after(list(chain.from_iterable(map(_values, containers))), room_bytes, depth)
    for key in set(chain.from_iterable(containers)):
        if key not in parts:
            return -1
        room_bytes = parts[key].room_after([one[key] for one in containers if key in one], room_bytes, depth)
    return room_bytes


def _rules(annotations: abc.Mapping[Any, Any]) -> dict[Any, Rule]:
    return {key: Rule(annotation) for key, annotation in annotations.items()}


def _wanted(member: Any) -> str:
    if _is_literal(member):
        return " or ".join(str(one) if isinstance(one, Enum) else repr(one) for one in typing.get_args(member))
    return "None" if member is type(None) else label(member)


def _origin(member: Any) -> Any:
    return typing.get_origin(member) or member


def _is_literal(member: Any) -> bool:
    return typing.get_origin(member) is typing.Literal


def _is_container(member: Any) -> bool:
    return _origin(member) in _CONTAINERS or _is_typed_dict(member)


def _is_typed_dict(member: Any) -> bool:
    return hasattr(_origin(member), "__required_keys__")  # typing_extensions has a class of its own


def _fields_of_dict(member: Any) -> Fields:
    return fields_in(member) or Fields({}, is_open=True)


def _is_open(member: Any) -> bool:
    """Return True for a type that plain data may have, although it is not one of the plain types."""
    kind = _origin(member)
    if not isinstance(kind, type) or kind in (Any, object) or getattr(kind, "_is_protocol", False):
        return True
    if _is_container(member) or _is_made(member) or kind in converters:
        return False
    return issubclass(kind, PLAIN_CLASSES) or isinstance(kind, ABCMeta)


def _is_made(member: Any) -> bool:
    """Return True for a class that is made from plain data: `Decimal`, `UUID`, a time, enum, path, record or model."""
    kind = _origin(member)
    if not isinstance(kind, type) or kind in converters or getattr(kind, "_is_protocol", False):
        return False
    return (
        kind.__module__ in ("decimal", "uuid", "datetime")  # by name, since importing them slows a producer's start
        or issubclass(kind, Enum)
        or is_dataclass(kind)
        or any(hasattr(kind, name) for name in _CLASS_MARKS)
    )


def _parts(member: Any) -> dict[Any, Any]:
    return _fields_of_dict(member).types if _is_typed_dict(member) else dict(enumerate(typing.get_args(member)))


def _applied(rules: abc.Iterable[Rule], values: abc.Collection[Any], source: Source, place: _Place) -> list[Any] | None:
    """Apply a rule to each value. Return None if all fit."""
    found: list[Any] = []
    for rule, value in zip(rules, values, strict=False):
        try:
            found.append(rule.apply(value, source))
        except Misfit as failure:
            failure.within(*place(len(found)))
            raise
    return None if all(new is old for new, old in zip(found, values, strict=True)) else found


def _with_parts(value: Any, member: Any, parts: dict[Any, Rule], source: Source) -> Any:
    """Return a container with its parts converted, or itself if it fits. Raises Misfit, without a path for its kind."""
    origin = _origin(member)
    if origin in MAPS or _is_typed_dict(member):
        if not isinstance(value, dict):
            raise Misfit("is no dict")
        if origin in MAPS:
            return _with_entries(value, parts, source)
        return _with_fields(value, _fields_of_dict(member), parts, source)
    return _with_items(value, member, parts, source)


def _with_items(value: Any, member: Any, parts: dict[Any, Rule], source: Source) -> Any:
    origin = _origin(member)
    if isinstance(value, str):  # although it is a Sequence[str]
        raise TextForList("is no list")
    is_array = isinstance(value, (list, tuple))
    if not (is_array or isinstance(value, origin) or (origin in _SETS and isinstance(value, _SETS))):
        raise Misfit("is no list")
    if origin is tuple and parts and typing.get_args(member)[-1] is not ...:
        if len(value) != len(parts):
            first = label(typing.get_args(member)[0])
            remedy = f": for any length, annotate it tuple[{first}, ...]" if len(parts) == 1 else ""
            raise _OtherLength(f"must have the length {len(parts)}, not {len(value)}{remedy}")
        items = _applied(parts.values(), value, source, _item)
    else:
        items = parts[0].each(value, source, _item) if parts else None
    # The encoding turns a tuple into a list by itself, but only a tuple of plain data.
    stays = not (isinstance(value, tuple) and is_non_plain(member)) if origin in LISTS else isinstance(value, origin)
    if items is None and stays:
        return value
    if not (is_array or isinstance(value, _SETS)):  # bytes are a Sequence, but not of enums
        raise Misfit("is no list")
    kind: Any = list if origin in LISTS else origin if origin in (tuple, frozenset) else set
    try:
        return kind(value if items is None else items)
    except TypeError:
        raise Misfit("has unhashable items") from None


def _with_fields(value: Any, fields: Fields, rules: dict[Any, Rule], source: Source) -> Any:
    """Return the members of a record, in a dict or a list, each converted. Raises Misfit, also for an unknown one."""
    if fields.is_array:
        if isinstance(value, (list, tuple)) and 0 < len(value) <= len(rules):
            return _applied(rules.values(), value, source, _item) or value
        return value
    if not isinstance(value, dict):
        return value
    given: dict[Any, Any] = value
    known = {key: part for key, part in given.items() if key in rules}
    if len(known) < len(given) and not fields.is_open:
        unknown = next(key for key in given if key not in rules)
        raise Misfit(f"is unknown: no such field; it takes {', '.join(rules) or 'none'}", f".{unknown}")
    if missing := fields.required.difference(given):
        raise Misfit("is missing", f".{min(missing)}")
    found = _applied(map(rules.__getitem__, known), known.values(), source, partial(_member, known))
    return given if found is None else {**given, **dict(zip(known, found, strict=True))}


def _with_entries(value: Any, parts: dict[Any, Rule], source: Source) -> Any:
    if 1 not in parts:
        return value
    of_keys = source._replace(is_text=True)  # JSON's keys are text
    keys = parts[0].each(value, of_keys, lambda at: (f".keys()[{at}]", f".{list(value)[at]}"))
    values = parts[1].each(value.values(), source, lambda at: (f".values()[{at}]", f".{list(value)[at]}"))
    if keys is None and values is None:
        return value
    entries = dict(zip(keys or value, values or value.values(), strict=True))
    if len(entries) < len(value):
        raise Misfit("is given twice, once the keys are converted", "[...]")
    return entries


ANY: Final = Rule(Any)
