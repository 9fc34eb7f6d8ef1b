"""The rule by which a job gets the types that it declares: a value fits, is converted, or is refused.

A value that fits any type of its annotation stays the same object. Otherwise msgspec converts the parts that do not
fit. Only plain data is judged: other objects are left to the encoding, which refuses what would not arrive as it is.
"""

from __future__ import annotations

import typing
from abc import ABCMeta
from collections import abc
from contextlib import suppress
from dataclasses import is_dataclass
from enum import Enum
from functools import cached_property
from itertools import chain, repeat
from typing import Any, Final

from callboard.core.definitions.annotations import LISTS, MAPS, Misfit, is_non_plain, label, members
from callboard.core.definitions.custom_types import converters

_SCALARS: Final = (type(None), bool, int, float, str, bytes)
_SETS: Final = (set, frozenset, abc.Set, abc.MutableSet)
_CONTAINERS: Final = (*LISTS, *MAPS, *_SETS, tuple)
PLAIN_CLASSES: Final = (*_SCALARS, list, tuple, dict, set, frozenset)
_ALSO_FITS: Final[dict[type, tuple[type, ...]]] = {int: (bool,), float: (int, bool), bytes: (bytearray, memoryview)}
_SIZED: Final = frozenset({str, bytes, list, dict})
_TEXT: Final = frozenset({str})
_values: Final = dict[Any, Any].values
_CLASS_MARKS: Final = ("__fspath__", "parse_obj", "__struct_fields__", "__attrs_attrs__", "_field_defaults")


class _OtherLength(Misfit):
    """A list or tuple with more or fewer items than its annotation has."""


class Rule:
    """The conversion of values to one annotation.

    Attributes:
        fitting: The classes whose instances all fit, so that they need no closer look.
        takes_all: The annotation has a type that can't be judged, such as `Any`, a protocol or a registered class.
    """

    def __init__(self, annotation: Any) -> None:
        """Read the annotation's outermost types."""
        self._members = list(members(annotation, literals=True))
        scalars = tuple(kind for one in self._members if one in _SCALARS for kind in (one, *_ALSO_FITS.get(one, ())))
        self._literals = [value for one in self._members if _is_literal(one) for value in typing.get_args(one)]
        self._others = [one for one in self._members if one not in _SCALARS and not _is_literal(one)]
        self.takes_all = not all(_is_container(one) or _is_made(one) for one in self._others)
        self._classes = (*scalars, *(_origin(one) for one in self._others if _is_made(one)))
        self.fitting = frozenset((*scalars, *(one for one in self._others if isinstance(one, type))))

    def apply(self, value: Any, *, text: bool = False) -> Any:
        """Return the value itself if it fits, and otherwise converted.

        With `text`, as for a command's arguments, text may also stand for a number, or be JSON.

        Raises:
            Misfit: It can't be converted.
        """
        if type(value) in self.fitting or self._fits_whole(value, text=text):
            return value
        rebuilt: list[Any] = []
        failures: list[Misfit] = []
        for member, parts in self._containers:
            try:
                rebuilt.append(_with_parts(value, member, parts, text=text))
            except Misfit as failure:
                failures.append(failure)
            else:
                if rebuilt[-1] is value:
                    return value
        if rebuilt:
            return rebuilt[0]
        if int in self._members and isinstance(value, float) and value.is_integer():
            return int(value)
        return self._made(value, failures, text=text)

    def _fits_whole(self, value: Any, *, text: bool) -> bool:
        """Return True if the value stays, whatever its parts are."""
        if isinstance(value, self._classes) or not isinstance(value, PLAIN_CLASSES):
            return True
        if self.takes_all and (not text or any(map(_is_open, self._others))):
            return True
        return any(type(one) is type(value) and one == value for one in self._literals)

    def _made(self, value: Any, failures: list[Misfit], *, text: bool) -> Any:
        """Make the first type that uses all members of the value, or else the one that ignores the fewest."""
        from callboard.core.definitions.typed_values import made_from  # noqa: PLC0415 - it loads msgspec

        found: list[tuple[Any, int]] = []
        reasons = [failure for failure in failures if failure.path]
        lengths = [failure for failure in failures if isinstance(failure, _OtherLength)]
        is_text = text and not reasons
        for member in self._members:
            if _is_made(member) or _is_literal(member) or (is_text and member is not type(None)):
                try:
                    found.append(made_from(value, member, text=text))
                except Misfit as failure:
                    reasons += [failure] if failure.path else []
        if found:
            return min(found, key=lambda one: one[1])[0]
        wanted = " or ".join("None" if one is type(None) else label(one) for one in self._members)
        is_parsed = isinstance(value, str) and any(map(_is_made, self._others))
        given = "and the str that was given can't be read as that" if is_parsed else f"not {type(value).__name__}"
        raise next(chain(reasons, lengths), Misfit(f"must be {wanted}, {given}"))

    @cached_property
    def _containers(self) -> list[tuple[Any, dict[Any, Rule]]]:
        """Each container with the rules of its parts, by position or key. It is lazy, since a type may be recursive."""
        return [
            (member, {key: Rule(part) for key, part in _parts(member).items()})
            for member in self._others
            if _is_container(member)
        ]

    def room_after(self, values: abc.Collection[Any], room_bytes: int, depth: int) -> int:
        """Subtract the least size of plain values that fit. The result is negative if they need a closer look.

        Values are judged a level at a time and by their classes, so that a long list costs no call for each item.
        """
        if self.takes_all:
            return _room_after_any(values, room_bytes, depth)
        kinds = set(map(type, values))
        for kind in kinds:
            if room_bytes < 0 or not depth or (parts := self._plain_parts.get(kind)) is None:
                return -1
            if kind in _SIZED:
                alike = values if len(kinds) == 1 else [value for value in values if type(value) is kind]
                room_bytes -= sum(map(len, alike))
                if parts and room_bytes >= 0:
                    room_bytes = _room_after_parts(alike, kind, parts, room_bytes, depth - 1)
        return room_bytes

    @cached_property
    def _plain_parts(self) -> dict[type, dict[Any, Rule]]:
        """The plain classes that may fit, each with the rules of its parts: by key, or one for all under `...`."""
        found: dict[type, dict[Any, Rule]] = {kind: {} for kind in self.fitting.intersection(_SCALARS)}
        for member, parts in self._containers:
            if _origin(member) in LISTS:
                found[list] = {...: parts.get(0, ANY)}
            elif typing.is_typeddict(member):
                found[dict] = parts or {...: ANY}
            elif _origin(member) in MAPS and (not parts or parts[0].takes_all or str in parts[0].fitting):
                found[dict] = {...: parts.get(1, ANY)}
        return found

    def each(self, values: abc.Collection[Any], *, text: bool, path: str = "") -> list[Any] | None:
        """Apply the rule to many values, which an error names by `path` and position. Return None if all fit."""
        if (self.takes_all and not text) or self.fitting.issuperset(map(type, values)):
            return None
        return _applied(repeat(self), values, map(f"{path}[{{}}]".format, range(len(values))), text=text)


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


def _room_after_any(values: abc.Iterable[Any], room_bytes: int, depth: int) -> int:
    for value in values:
        kind: Any = type(value)
        if kind in _SIZED:
            room_bytes -= len(value)
            if room_bytes < 0 or not depth or (kind is dict and not _TEXT.issuperset(map(type, value))):
                return -1
            if kind is list or kind is dict:
                room_bytes = _room_after_any(value if kind is list else value.values(), room_bytes, depth - 1)
        elif kind not in _SCALARS:
            return -1
    return room_bytes


def _origin(member: Any) -> Any:
    return typing.get_origin(member) or member


def _is_literal(member: Any) -> bool:
    return typing.get_origin(member) is typing.Literal


def _is_container(member: Any) -> bool:
    return _origin(member) in _CONTAINERS or typing.is_typeddict(member)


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
    if typing.is_typeddict(member):
        with suppress(NameError, TypeError):  # such as a name imported only for type checkers
            return typing.get_type_hints(member)
    return dict(enumerate(typing.get_args(member)))


def _applied(
    rules: abc.Iterable[Rule], values: abc.Collection[Any], paths: abc.Iterable[str], *, text: bool
) -> list[Any] | None:
    """Apply a rule to each value. Return None if all fit."""
    found: list[Any] = []
    for rule, value, path in zip(rules, values, paths, strict=False):
        try:
            found.append(rule.apply(value, text=text))
        except Misfit as failure:
            failure.path = path + failure.path
            raise
    return None if all(new is old for new, old in zip(found, values, strict=True)) else found


def _with_parts(value: Any, member: Any, parts: dict[Any, Rule], *, text: bool) -> Any:
    """Return a container with its parts converted, or itself if it fits. Raises Misfit, without a path for its kind."""
    origin = _origin(member)
    if origin in MAPS or typing.is_typeddict(member):
        if isinstance(value, dict):
            return _with_entries(value, parts, is_record=origin not in MAPS, text=text)
        raise Misfit("is no dict")
    is_array = isinstance(value, (list, tuple))
    if not (is_array or isinstance(value, origin) or (origin in _SETS and isinstance(value, _SETS))):
        raise Misfit("is no list")
    if origin is tuple and parts and typing.get_args(member)[-1] is not ...:
        if len(value) != len(parts):
            first = label(typing.get_args(member)[0])
            remedy = f": for any length, annotate it tuple[{first}, ...]" if len(parts) == 1 else ""
            raise _OtherLength(f"must have the length {len(parts)}, not {len(value)}{remedy}")
        items = _applied(parts.values(), value, map("[{}]".format, parts), text=text)
    else:
        items = parts[0].each(value, text=text) if parts else None
    # The encoding turns a tuple into a list by itself, but only a tuple of plain data.
    stays = not (isinstance(value, tuple) and is_non_plain(member)) if origin in LISTS else isinstance(value, origin)
    if items is None and stays:
        return value
    if not (is_array or isinstance(value, _SETS)):  # a str is a Sequence, but not of dates
        raise Misfit("is no list")
    kind: Any = list if origin in LISTS else origin if origin in (tuple, frozenset) else set
    try:
        return kind(value if items is None else items)
    except TypeError:
        raise Misfit("has unhashable items") from None


def _with_entries(value: Any, parts: dict[Any, Rule], *, is_record: bool, text: bool) -> Any:
    if is_record:  # further keys stay, since the dict may be of a subtype
        known = {key: part for key, part in value.items() if key in parts}
        found = _applied([parts[key] for key in known], known.values(), map(".{}".format, known), text=text)
        return value if found is None else {**value, **dict(zip(known, found, strict=True))}
    if 1 not in parts:
        return value
    keys = parts[0].each(value, text=True, path=".keys()")  # JSON's keys are text
    values = parts[1].each(value.values(), text=text, path=".values()")  # by position, since a key may be secret
    if keys is None and values is None:
        return value
    entries = dict(zip(keys or value, values or value.values(), strict=True))
    if len(entries) < len(value):
        raise Misfit("is given twice, once the keys are converted", "[...]")
    return entries


ANY: Final = Rule(Any)
