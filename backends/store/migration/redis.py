"""Migration of a Redis store. Each write is one script, which applies only if the ledger is unchanged."""

from __future__ import annotations

import secrets
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from callboard.backends.store.redis.part import SCHEMA, UNDER_WAY, check_schema
from callboard.core.codec import decode
from callboard.core.errors import CodecError, StoreError

from . import entries
from .entries import JOBS
from .ledger import Entry, Ledger, Page
from .redis_batches import NEW_KEYS, NEW_KEYS_OF_A_QUEUE
from .redis_jobs import RedisJobs
from .redis_keys import Commands, Keys, number, of_lua, pairs, text
from .run import Pulse, Report, Stage

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from callboard.core.kv.values import Put


RELEASED: Final = 1
LARGE_MAX_FIELDS: Final = 100
"""The page size for hashes whose values can be a megabyte."""
_MINUTES_KEPT: Final = 24 * 60 + 3
_MINUTES_AT_ONCE: Final = 200


class OldRedis:
    """A `run.OldStore` on Redis."""

    def __init__(self, url: str) -> None:
        """Create the client without connecting."""
        self._keys = Keys(url)
        self.name = self._keys.client.address.shown
        self._jobs = RedisJobs(self._keys)

    def stage(self) -> Stage:
        """Read the store's stage.

        Raises:
            SchemaTooNew: A newer callboard migrated it.
            StoreError: An unreleased build wrote it.
        """
        _, schema, ledger, _ = self._keys.marks("look")
        if schema == UNDER_WAY:
            return Stage.UNDER_WAY
        if schema > RELEASED:
            check_schema(self.name, schema)
        if schema < SCHEMA:
            return Stage.OLD if schema == RELEASED else Stage.EMPTY
        return Stage.CARRIED if ledger else Stage.CURRENT

    def pulses(self) -> Mapping[str, Pulse]:
        """Return the heartbeats of sessions, cluster members and the leader's lease."""
        found = pulses(self._keys)
        return found if self.stage() is Stage.OLD else {}

    def begin(self) -> None:
        """Set a schema and an id that lock out every version. Scripts run serially, so none is in flight.

        Raises:
            StoreError: Another application has a key that the new layout needs.
        """
        keys = self._keys
        needed = [*NEW_KEYS, *(kind + queue for queue in keys.members("queues") for kind in NEW_KEYS_OF_A_QUEUE)]
        taken = next((key for key in needed if keys.ask("EXISTS", key)), None)
        if taken is not None and self.stage() is Stage.OLD:
            raise StoreError(
                f"job store {self.name}: it needs a key {keys.whole_name(taken)!a}, and another "
                "application has one of that name; rename that one. Nothing was changed"
            )
        keys.marks("begin", secrets.token_hex(16), Ledger(RELEASED, not_carried(keys)).packed())

    def jobs_in_all(self) -> int:
        """Count all jobs, including those already moved."""
        _, schema, ledger, _ = self._keys.marks("look")
        if schema != UNDER_WAY:
            return 0
        return Ledger.read(self.name, ledger or b"").carried.get(JOBS, 0) + int(self._keys.ask("HLEN", "rows"))

    def copy_batch(self) -> Ledger | None:
        """Copy the next entries and return the ledger, or None if all are copied."""
        writes, schema, before, _ = self._keys.marks("look")
        if schema != UNDER_WAY:
            return None
        ledger, out = Ledger.read(self.name, before or b""), Commands(writes + 1)
        if not (ledger.done or ledger.cursor):  # only now have old programs stopped writing
            ledger = msgspec.structs.replace(ledger, absent=absent(self._keys))
        name = ledger.next_of([*self._jobs.parts, *PARTS])
        if name is None:
            return None
        if name in PARTS:
            ledger = ledger.copy(name, PARTS[name].read(self._keys, ledger.cursor), partial(self._put, writes, before))
        else:
            ledger = self._jobs.parts[name](ledger, out)
        self._write(before, ledger.packed(), out)
        return ledger

    def finish(self) -> None:
        """Open the store to the current version."""
        self._keys.marks("finish")

    def remove_old(self) -> Report | None:
        """Remove the old keys, and then the ledger."""
        _, schema, packed, _ = self._keys.marks("look")
        if schema < SCHEMA or schema == UNDER_WAY:
            raise StoreError(
                f"job store {self.name}: it has lost writes while it was migrated; run `callboard migrate` again"
            )
        if not packed:
            return None
        ledger = Ledger.read(self.name, packed)
        self._keys.remove(self._jobs.old_keys(ledger))
        for name, part in PARTS.items():
            if name not in ledger.absent:
                self._keys.remove(part.keys(self._keys))
        self._keys.marks("forget")
        return Report(ledger)

    def close(self) -> None:
        """Close its connection."""
        self._keys.client.close()

    def _put(self, writes: int, ledger: bytes, puts: Sequence[Put]) -> None:
        """Write entries ahead of their batch's ledger. Writing one twice is harmless."""
        out = Commands(writes + 1)
        for put in puts:
            out.put(put)
        self._write(ledger, ledger, out)

    def _write(self, before: bytes, after: bytes, out: Commands) -> None:
        self._keys.marks("write", before, after, out.packed())


# The old Redis keys that become key-value entries, and their readers. The keyspace is never scanned: each key's name
# comes from another key or from the clock.


class Part(NamedTuple):
    """Related data that is migrated together.

    Attributes:
        read: A function that returns the page after a cursor.
        keys: A function that lists the keys to delete after the migration.
    """

    read: Callable[[Keys, Sequence[Any]], Page[Sequence[Put]]]
    keys: Callable[[Keys], Iterable[str]]


def pulses(keys: Keys) -> dict[str, Pulse]:
    """Return the heartbeats of all nodes that may be using an old store."""
    found: dict[str, Pulse] = {}
    for node, session in keys.fields("sessions"):
        counter, ttl_ms = keys.ask("HMGET", f"s:{text(session)}", "counter", "ttl")
        found[f"session {text(session)}"] = Pulse(f"node {node}", counter, number(ttl_ms) / 1000)
    now_ms, names = keys.now_ms(), {boot_id: _node(info, boot_id) for boot_id, info in keys.fields("member_infos")}
    for boot_id, ends_ms in pairs(keys.ask("ZRANGE", "members", 0, -1, "WITHSCORES")).items():
        # A member's TTL is not stored, but a live member renews before the remaining time runs out.
        found[f"member {boot_id}"] = Pulse(names.get(boot_id, boot_id), ends_ms, 2 * (number(ends_ms) - now_ms) / 1000)
    owner, ends_ms, ttl_ms = keys.ask("HMGET", "term", "owner", "ends", "ttl")
    if owner:
        found["lease"] = Pulse(names.get(text(owner), f"leader {text(owner)}"), ends_ms, number(ttl_ms) / 1000)
    return found


def not_carried(keys: Keys) -> dict[str, int]:
    """Count the transient data that is not migrated."""
    return {
        entries.LOCKS: keys.ask("ZCARD", "locks"),
        entries.BROADCASTS: keys.ask("XLEN", "messages"),
        entries.MEMBERS: keys.ask("ZCARD", "members"),
        entries.SESSIONS: keys.ask("HLEN", "sessions"),
    }


def absent(keys: Keys) -> tuple[str, ...]:
    """Return the parts added after the first release, if unused. Any use wrote to the change feed."""
    used = keys.ask("HEXISTS", "store", "news")
    return () if used else (entries.FEED, entries.LIMITS, entries.RESULTS, entries.PLANS)


def _cluster(keys: Keys, _cursor: Sequence[Any]) -> Page[Sequence[Put]]:
    cluster_id, term, lock = keys.ask("HMGET", "cluster:old", "id", "number", "lock_number")
    if cluster_id is None:  # its cluster is elsewhere
        return Page(())
    return Page(
        [Entry("its id and numbers", lambda: entries.cluster(cluster_id.decode(), int(term or 0), int(lock or 0)))]
    )


def _cron(keys: Keys, cursor: Sequence[Any]) -> Page[Sequence[Put]]:
    found, cursor = keys.scan("schedules", cursor, LARGE_MAX_FIELDS)
    ticks, programs, fired = (keys.beside(key, found) for key in ("ticks", "programs", "fired"))
    return Page(
        [
            Entry(
                name,
                partial(
                    entries.cron_of_redis,
                    name,
                    data,
                    ticks[name],
                    (programs[name] or b"").decode(errors="replace"),
                    fired[name],
                ),
            )
            for name, data in found.items()
        ],
        cursor,
    )


def _desired(keys: Keys, _cursor: Sequence[Any]) -> Page[Sequence[Put]]:
    numbers = dict(keys.fields("ordered"))
    found = sorted(
        (number(numbers.get(order)), *order.partition("\0")[::2], text(slots))
        for order, slots in keys.fields("desired")
    )
    return Page(entries.desired([(queue, node, slots) for _, queue, node, slots in found]))


def _draining(keys: Keys, _cursor: Sequence[Any]) -> Page[Sequence[Put]]:
    return Page([Entry(node, partial(entries.draining, node)) for node in keys.members("draining")])


def _kept_minutes(keys: Keys) -> range:
    """Return the minutes that may have history. Each was a hash that expired after a day."""
    now = keys.now_ms() // 60_000
    return range(now - _MINUTES_KEPT, now + 2)


def _minutes(keys: Keys, cursor: Sequence[Any]) -> Page[Sequence[Put]]:
    left = [minute for minute in _kept_minutes(keys) if not cursor or minute > cursor[0]]
    some = left[:_MINUTES_AT_ONCE]
    return Page(
        (
            Entry(f"{minute} {part}", partial(entries.minute, minute, part, data))
            for minute in some
            for part, data in keys.fields(f"minute:{minute}")
        ),
        some[-1:] if len(left) > len(some) else (),
    )


def _limits(keys: Keys, _cursor: Sequence[Any]) -> Page[Sequence[Put]]:
    numbers, spent = dict(keys.fields("limits")), dict(keys.fields("spent"))

    def puts(key: str) -> Sequence[Put]:
        match decode(numbers[key]) if key in numbers else [None, None, None]:
            case [int() | None as running, int() | None as rate, float() | int() | None as per_s, *_]:
                return entries.limit(key, running, rate, per_s, spent.get(key))
            case _:
                raise ValueError("these are not valid limits for a key")

    return Page(Entry(key, partial(puts, key)) for key in sorted({*numbers, *spent}))


def _plans(keys: Keys, cursor: Sequence[Any]) -> Page[Sequence[Put]]:
    def puts(flow: str, check_ms: bytes | None, data: bytes) -> Sequence[Put]:
        return entries.plan(flow, int(float(check_ms or 0)), of_lua(data)[1])

    found, cursor = keys.scan("plans", cursor, LARGE_MAX_FIELDS)
    check_times: list[bytes | None] = keys.ask("ZMSCORE", "looks", *found) if found else []
    return Page(
        [
            Entry(flow, partial(puts, flow, check_ms, data))
            for (flow, data), check_ms in zip(found.items(), check_times, strict=True)
        ],
        cursor,
    )


def _results(keys: Keys, cursor: Sequence[Any]) -> Page[Sequence[Put]]:
    """Read the step results of a page of workflows. They were retained only while the workflow had a plan."""
    flows, cursor = keys.scan("plans", cursor, LARGE_MAX_FIELDS)
    return Page(
        (
            Entry(f"{step} {position}", partial(entries.result, step, position, data))
            for flow in flows
            for step in keys.members(f"steps:{flow}")
            for position, data in keys.fields(f"step:{step}", LARGE_MAX_FIELDS)
        ),
        cursor,
    )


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
    entries.RESULTS: Part(_results, _results_keys),  # before the plans, by which their keys are found
    entries.PLANS: Part(_plans, _named("plans", "looks")),
    entries.CLUSTER: Part(
        _cluster, _named("cluster:old", "term", "members", "member_infos", "locks", "lock_holders", "messages")
    ),
}


def _node(info: bytes, boot_id: str) -> str:
    with suppress(CodecError, LookupError, TypeError):
        return f"node {decode(info)[0]}"
    return f"member {boot_id}"
