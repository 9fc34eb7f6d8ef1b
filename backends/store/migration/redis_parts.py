"""The parts of the copy on Redis: which old keys there are, and how each is read.

No key is searched for: each is named by another one, or by the clock.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgpack

from callboard.backends.store.redis.client import Refused, pack
from callboard.core.codec import decode
from callboard.core.errors import CodecError, StoreError

from . import entries
from .ledger import Entry, Page
from .run import Pulse

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from callboard.backends.store.redis.client import RedisClient
    from callboard.core.notes.values import Put

BATCH_MAX_FIELDS: Final = 1_000
LARGE_MAX_FIELDS: Final = 100
"""Where a value may have a megabyte."""
_MINUTES_KEPT: Final = 24 * 60 + 3
_MINUTES_AT_ONCE: Final = 200


class Keys:
    """The keys of one store, named without what all begin with."""

    def __init__(self, client: RedisClient, head: bytes) -> None:
        """Those that begin with `head` on this server."""
        self._client = client
        self._head = head

    def ask(self, command: str, key: str, *arguments: object) -> Any:
        """Run a command on a key.

        Raises:
            StoreError: Raised when the key is of another type.
        """
        return self._call(command, key, self._head + _raw(key), *map(_raw, arguments))

    def scan(self, key: str, cursor: Sequence[Any], count: int) -> tuple[dict[str, bytes], Sequence[Any]]:
        """Some fields of a hash, and the cursor behind them."""
        then, found = self.ask("HSCAN", key, *(cursor or (0,)), "COUNT", count)
        return _pairs(found), () if int(then) == 0 else (then,)

    def fields(self, key: str, count: int = BATCH_MAX_FIELDS) -> Iterator[tuple[str, bytes]]:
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
        return sorted(map(_text, self.ask("SMEMBERS", key)))

    def now_ms(self) -> int:
        """The server's time."""
        return int(self._call("TIME", "")[0]) * 1000

    def remove(self, keys: Iterable[str]) -> None:
        """In their order: what names others comes behind them."""
        left = iter(keys)
        while some := list(islice(left, BATCH_MAX_FIELDS)):
            self._call("UNLINK", some[0], *(self._head + _raw(key) for key in some))

    def _call(self, command: str, key: str, *arguments: bytes) -> Any:
        try:
            return self._client.call(pack(command.encode(), *arguments))
        except Refused as error:
            raise StoreError(f"job store {self._client.address.shown}: its key {_text(self._head) + key!a} can't be "
                             f"read ({str(error)[:200]}); if another program wrote it, remove it, and run `callboard "
                             "migrate` again", cause=error) from error


class Part(NamedTuple):
    """What goes together.

    Attributes:
        read: the page behind a cursor.
        keys: those that are removed when all is carried over.
    """

    read: Callable[[Keys, Sequence[Any]], Page]
    keys: Callable[[Keys], Iterable[str]]


def pulses(keys: Keys) -> dict[str, Pulse]:
    """Of all who may be at work on an old store."""
    found: dict[str, Pulse] = {}
    for node, session in keys.fields("sessions"):
        counter, ttl_ms = keys.ask("HMGET", f"s:{_text(session)}", "counter", "ttl")
        found[f"session {_text(session)}"] = Pulse(f"node {node}", counter, _number(ttl_ms) / 1000)
    now_ms, names = keys.now_ms(), {boot_id: _node(info, boot_id) for boot_id, info in keys.fields("member_infos")}
    for boot_id, ends_ms in _pairs(keys.ask("ZRANGE", "members", 0, -1, "WITHSCORES")).items():
        # A member's time to live is not stored: until what is left of it is over, a living one has renewed it.
        found[f"member {boot_id}"] = Pulse(names.get(boot_id, boot_id), ends_ms, 2 * (_number(ends_ms) - now_ms) / 1000)
    owner, ends_ms, ttl_ms = keys.ask("HMGET", "term", "owner", "ends", "ttl")
    if owner:
        found["lease"] = Pulse(names.get(_text(owner), f"leader {_text(owner)}"), ends_ms, _number(ttl_ms) / 1000)
    return found


def not_carried(keys: Keys) -> dict[str, int]:
    """How many there are of what ends with the stop."""
    return {entries.LOCKS: keys.ask("ZCARD", "locks"), entries.BROADCASTS: keys.ask("XLEN", "messages"),
            entries.MEMBERS: keys.ask("ZCARD", "members")}


def _cluster(keys: Keys, _cursor: Sequence[Any]) -> Page:
    cluster_id, term, lock = keys.ask("HMGET", "cluster:old", "id", "number", "lock_number")
    if cluster_id is None:  # its cluster is elsewhere
        return Page(())
    return Page([Entry("its id and numbers",
                       lambda: entries.cluster(cluster_id.decode(), int(term or 0), int(lock or 0)))])


def _cron(keys: Keys, cursor: Sequence[Any]) -> Page:
    found, cursor = keys.scan("schedules", cursor, LARGE_MAX_FIELDS)
    ticks, programs, fired = (keys.beside(key, found) for key in ("ticks", "programs", "fired"))
    return Page([Entry(name, partial(entries.cron_of_redis, name, data, ticks[name],
                                     (programs[name] or b"").decode(errors="replace"), fired[name]))
                 for name, data in found.items()], cursor)


def _desired(keys: Keys, _cursor: Sequence[Any]) -> Page:
    numbers = dict(keys.fields("ordered"))
    found = sorted((_number(numbers.get(order)), *order.partition("\0")[::2], _text(slots))
                   for order, slots in keys.fields("desired"))
    return Page(entries.desired([(queue, node, slots) for _, queue, node, slots in found]))


def _draining(keys: Keys, _cursor: Sequence[Any]) -> Page:
    return Page([Entry(node, partial(entries.draining, node)) for node in keys.members("draining")])


def _kept_minutes(keys: Keys) -> range:
    """Each minute was a hash, which expired after a day."""
    now = keys.now_ms() // 60_000
    return range(now - _MINUTES_KEPT, now + 2)


def _minutes(keys: Keys, cursor: Sequence[Any]) -> Page:
    left = [minute for minute in _kept_minutes(keys) if not cursor or minute > cursor[0]]
    some = left[:_MINUTES_AT_ONCE]
    return Page((Entry(f"{minute} {part}", partial(entries.minute, minute, part, data))
                 for minute in some for part, data in keys.fields(f"minute:{minute}")),
                some[-1:] if len(left) > len(some) else ())


def _limits(keys: Keys, _cursor: Sequence[Any]) -> Page:
    numbers, spent = dict(keys.fields("limits")), dict(keys.fields("spent"))

    def notes(key: str) -> Sequence[Put]:
        match decode(numbers[key]) if key in numbers else [None, None, None]:
            case [int() | None as running, int() | None as rate, float() | int() | None as per_s, *_]:
                return entries.limit(key, running, rate, per_s, spent.get(key))
            case _:
                raise ValueError("these are no numbers of a key")

    return Page(Entry(key, partial(notes, key)) for key in sorted({*numbers, *spent}))


def _gated(keys: Keys, cursor: Sequence[Any]) -> Page:
    def notes(job_id: str, data: bytes) -> Sequence[Put]:
        _, line, place, about = _of_lua(data)
        return entries.gated(job_id, line.decode(), place, about)

    found, cursor = keys.scan("gated", cursor, BATCH_MAX_FIELDS)
    return Page([Entry(job_id, partial(notes, job_id, data)) for job_id, data in found.items()], cursor)


def _gated_keys(keys: Keys) -> Iterator[str]:
    yield from (f"line:{line}" for line in keys.members("lines"))
    yield from ("lines", "let_in", "gated")


def _plans(keys: Keys, cursor: Sequence[Any]) -> Page:
    def notes(flow: str, look_ms: bytes | None, data: bytes) -> Sequence[Put]:
        return entries.plan(flow, int(float(look_ms or 0)), _of_lua(data)[1])

    found, cursor = keys.scan("plans", cursor, LARGE_MAX_FIELDS)
    looks: list[bytes | None] = keys.ask("ZMSCORE", "looks", *found) if found else []
    return Page([Entry(flow, partial(notes, flow, look_ms, data))
                 for (flow, data), look_ms in zip(found.items(), looks, strict=True)], cursor)


def _results(keys: Keys, cursor: Sequence[Any]) -> Page:
    """Of some workflows. They were kept only while their workflow had a plan."""
    flows, cursor = keys.scan("plans", cursor, LARGE_MAX_FIELDS)
    return Page((Entry(f"{step} {place}", partial(entries.result, step, place, data))
                 for flow in flows for step in keys.members(f"steps:{flow}")
                 for place, data in keys.fields(f"step:{step}", LARGE_MAX_FIELDS)), cursor)


def _results_keys(keys: Keys) -> Iterator[str]:
    for flow, _ in keys.fields("plans", LARGE_MAX_FIELDS):
        yield from (f"step:{step}" for step in keys.members(f"steps:{flow}"))
        yield f"steps:{flow}"


def _named(*names: str) -> Callable[[Keys], Iterable[str]]:
    return lambda _keys: names


PARTS: Final[Mapping[str, Part]] = {
    entries.CRON: Part(_cron, _named("schedules", "ticks", "programs", "fired")),
    entries.DESIRED: Part(_desired, _named("desired", "ordered")),
    entries.DRAINING: Part(_draining, _named("draining")),
    entries.MINUTES: Part(_minutes, lambda keys: (f"minute:{minute}" for minute in _kept_minutes(keys))),
    entries.LIMITS: Part(_limits, _named("limits", "spent")),
    entries.GATED: Part(_gated, _gated_keys),
    entries.RESULTS: Part(_results, _results_keys),  # before the plans, by which their keys are found
    entries.PLANS: Part(_plans, _named("plans", "looks")),
    entries.CLUSTER: Part(_cluster, _named("cluster:old", "term", "members", "member_infos", "locks", "lock_holders",
                                           "messages")),
}


def _of_lua(data: bytes) -> Any:
    """What a script has packed: it knows no texts, only bytes."""
    return msgpack.unpackb(data, raw=True)


def _raw(value: object) -> bytes:
    return value if isinstance(value, bytes) else str(value).encode("utf-8", "surrogateescape")


def _text(data: bytes) -> str:
    """What is not UTF-8 gives its bytes back, and makes its entry unreadable."""
    return data.decode("utf-8", "surrogateescape")


def _pairs(found: Sequence[bytes]) -> dict[str, bytes]:
    return dict(zip(map(_text, found[::2]), found[1::2], strict=True))


def _number(data: bytes | None) -> int:
    """0 for what is none: these numbers only order, or say how long to watch."""
    return int(data) if data and data.isdigit() else 0


def _node(info: bytes, boot_id: str) -> str:
    with suppress(CodecError, LookupError, TypeError):
        return f"node {decode(info)[0]}"
    return f"member {boot_id}"
