"""The keys of a Redis store as a migration reads them, and the commands that it gathers for one write."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Any, Final

import msgpack

from callboard.backends.resources import files
from callboard.backends.store.redis.client import Refused, pack
from callboard.backends.store.redis.part import SCHEMA, UNDER_WAY, pack_arguments, run_script
from callboard.backends.store.redis.scripts import Script
from callboard.core.errors import StoreError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from callboard.backends.store.redis.client import RedisClient
    from callboard.core.kv.values import Put

_AT_ONCE: Final = 1_000
"""Fields, keys, or arguments of a command: an even number, and far fewer than Lua can pass."""


class Keys:
    """The keys of one store, named without what all begin with."""

    def __init__(self, client: RedisClient, store_key: bytes) -> None:
        """Those beside this one on this server."""
        self._client = client
        self._store_key = store_key
        self._head = store_key.removesuffix(b"store")
        self._marks = Script.of("marks", files(__package__ or "").joinpath("marks.lua").read_text(encoding="utf-8"))

    def marks(self, act: str, *arguments: object) -> Sequence[Any]:
        """Run an act of marks.lua; writes, schema and ledger as they were before it, and what it has read."""
        found: list[Any] = run_script(self._client, self._marks, self._store_key,
                                      pack_arguments(act, UNDER_WAY, SCHEMA, *arguments))
        return found[1:]

    def ask(self, command: str, key: str, *arguments: object) -> Any:
        """Run a command on a key.

        Raises:
            StoreError: Raised when the key is of another type.
        """
        return self._call(command, key, self._head + raw(key), *map(raw, arguments))

    def whole_name(self, key: str) -> str:
        """As the server has it."""
        return text(self._head) + key

    def scan(self, key: str, cursor: Sequence[Any], count: int) -> tuple[dict[str, bytes], Sequence[Any]]:
        """Some fields of a hash, and the cursor behind them."""
        then, found = self.ask("HSCAN", key, *(cursor or (0,)), "COUNT", count)
        return pairs(found), () if int(then) == 0 else (then,)

    def fields(self, key: str, count: int = _AT_ONCE) -> Iterator[tuple[str, bytes]]:
        """All fields of a hash, some at a time."""
        found, cursor = self.scan(key, (), count)
        yield from found.items()
        while cursor:
            found, cursor = self.scan(key, cursor, count)
            yield from found.items()

    def beside(self, key: str, fields: Iterable[str]) -> dict[str, bytes | None]:
        """These fields of a hash."""
        names = list(fields)
        return dict(zip(names, self.ask("HMGET", key, *names), strict=True)) if names else {}

    def members(self, key: str) -> list[str]:
        """Of a set."""
        return sorted(map(text, self.ask("SMEMBERS", key)))

    def now_ms(self) -> int:
        """The server's time."""
        seconds, microseconds = self._call("TIME", "")
        return int(seconds) * 1000 + int(microseconds) // 1000

    def remove(self, keys: Iterable[str]) -> None:
        """In their order: what names others comes behind them."""
        left = iter(keys)
        while some := list(islice(left, _AT_ONCE)):
            self._call("UNLINK", some[0], *(self._head + raw(key) for key in some))

    def _call(self, command: str, key: str, *arguments: bytes) -> Any:
        try:
            return self._client.call(pack(command.encode(), *arguments))
        except Refused as error:
            raise StoreError(f"job store {self._client.address.shown}: its key {self.whole_name(key)!a} can't be read "
                             f"({str(error)[:200]}); if another program wrote it, remove it, and run `callboard "
                             "migrate` again", cause=error) from error


class Commands:
    """What is written in one script, or not at all. Commands run in the order in which each first named its key."""

    def __init__(self, version: int) -> None:
        """Notes get this version."""
        self._version = version
        self._lists: dict[tuple[str, str], list[bytes]] = {}
        self._single: list[tuple[str, bytes, list[bytes]]] = []

    def add(self, command: str, key: str, *arguments: object) -> None:
        """One field or member more for a command that takes any number of them."""
        self._lists.setdefault((command, key), []).extend(map(raw, arguments))

    def then(self, command: str, key: str, *arguments: object) -> None:
        """A command by itself, after those."""
        self._single.append((command, raw(key), [*map(raw, arguments)]))

    def put(self, put: Put) -> None:
        """A note that is not there yet, or is the same."""
        key = f"notes:{put.kind}"
        self.add("HSET", key, put.id, pack_arguments(self._version, put.line, put.place, put.data))
        self.add("ZADD", f"{key}:in:{put.line}", put.place, put.id)
        self.add("ZADD", f"{key}:lines", 0, put.line)

    def packed(self) -> list[tuple[str, bytes, list[bytes]]]:
        """As marks.lua takes them."""
        return [*((command, raw(key), arguments[start : start + _AT_ONCE])
                  for (command, key), arguments in self._lists.items() for start in range(0, len(arguments), _AT_ONCE)),
                *self._single]


def of_lua(data: bytes) -> Any:
    """What a script has packed: it knows no texts, only bytes."""
    return msgpack.unpackb(data, raw=True)


def raw(value: object) -> bytes:
    """An argument of a command."""
    return value if isinstance(value, bytes) else str(value).encode("utf-8", "surrogateescape")


def text(data: bytes) -> str:
    """What is not UTF-8 gives its bytes back, and makes its entry unreadable."""
    return data.decode("utf-8", "surrogateescape")


def pairs(found: Sequence[bytes]) -> dict[str, bytes]:
    """Of an answer that has names and values by turns."""
    return dict(zip(map(text, found[::2]), found[1::2], strict=True))


def number(data: bytes | None) -> int:
    """0 for what is none."""
    return int(data) if data and data.isdigit() else 0
