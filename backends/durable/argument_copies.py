"""A copy of the containers within an argument, which quickly tells that nothing has changed.

Containers of one class are read in blocks, into flat lists. So no Python code runs for each row of a table.
"""

from __future__ import annotations

from contextlib import suppress
from itertools import chain, compress, islice
from operator import attrgetter, is_
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.durable.argument_data import SCALARS, contents_of, fixed_fields, shape_of_class

if TYPE_CHECKING:
    from collections.abc import Iterator

    from callboard.backends.durable.argument_data import Contents

_BLOCK_SIZE: Final = 200
_flatten: Final = chain.from_iterable
_Flat = tuple[list[int], list[Any] | None, list[Any]]
"""The length of each container, all their keys unless they are sequences, and all their values."""


def _flat(containers: list[Any]) -> _Flat:
    lengths = list(map(len, containers))
    if type(containers[0]) is dict:
        return lengths, list(_flatten(containers)), list(_flatten(map(dict[Any, Any].values, containers)))
    return lengths, None, list(_flatten(containers))


def _read(kind: Any, values: list[Any]) -> _Flat:
    if kind is dict or kind is list or kind is tuple:
        try:
            lengths, keys, parts = _flat(values)
            if sum(lengths) == len(parts) == len(parts if keys is None else keys):
                return lengths, keys, parts
        except RuntimeError:  # in either case another thread has changed one, so they are copied first
            pass
    elif len(names := fixed_fields(kind)) > 1:
        with suppress(AttributeError):  # a field is not set
            return [len(names)] * len(values), [*names] * len(values), list(_flatten(map(attrgetter(*names), values)))
    return _flat(list(map(contents_of, values)))


class Block:
    """Containers of one class, as they were.

    Attributes:
        kinds: The classes of their parts that are no scalars.
    """

    __slots__ = ("_keys", "_kind", "_lengths", "_values", "kinds", "parts")

    def __init__(self, kind: Any, values: list[Any]) -> None:
        self._kind, self._values = kind, values
        self._lengths, self._keys, self.parts = _read(kind, values)
        self.kinds: set[Any] = set(map(type, self.parts)) - SCALARS

    def has_changed(self) -> bool:
        """Return True if one has other keys now, or other objects as its parts."""
        lengths, keys, parts = _read(self._kind, self._values)
        return lengths != self._lengths or keys != self._keys or not all(map(is_, parts, self.parts, strict=False))

    def contents(self) -> Iterator[tuple[Any, Contents]]:
        """Yield each container with what it had."""
        parts: Iterator[Any] = iter(self.parts) if self._keys is None else zip(self._keys, self.parts, strict=True)
        for value, length in zip(self._values, self._lengths, strict=True):
            yield value, list(islice(parts, length)) if self._keys is None else dict(islice(parts, length))


def copy_blocks(values: list[Any]) -> list[Block]:
    """Copy each container that these values lead to, once."""
    blocks, seen = list[Block](), set[int]()
    kinds: set[Any] = set(map(type, values))
    while kinds:
        level = len(blocks)
        for kind in filter(shape_of_class, kinds):
            found = list(compress(values, map({kind}.__contains__, map(type, values))))
            new = dict(zip(map(id, found), found, strict=True))
            for key in seen.intersection(new):
                del new[key]
            seen.update(new)
            found = list(new.values())
            for start in range(0, len(found), _BLOCK_SIZE):
                blocks.append(Block(kind, found[start : start + _BLOCK_SIZE]))
        values, kinds = [], set()
        for block in blocks[level:]:
            if any(map(shape_of_class, block.kinds)):
                values += block.parts
                kinds |= block.kinds
    return blocks
