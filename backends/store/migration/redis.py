"""Migration of a Redis store. Each write is one script, which applies only if the ledger is unchanged."""

from __future__ import annotations

import secrets
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from callboard.backends.store import refusals
from callboard.backends.store.redis.address import parse_address
from callboard.backends.store.redis.client import RedisClient
from callboard.backends.store.redis.options import RedisStoreOptions
from callboard.backends.store.redis.part import NEVER_RELEASED, SCHEMA, UNDER_WAY
from callboard.core.errors import StoreError

from .entries import JOBS
from .ledger import Ledger
from .links import WAIT_S
from .redis_batches import NEW_KEYS, NEW_KEYS_OF_A_QUEUE
from .redis_jobs import RedisJobs
from .redis_keys import Commands, Keys
from .redis_parts import PARTS, absent, not_carried, pulses
from .run import Report, Stage

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.kv.values import Put

    from .run import Pulse

RELEASED: Final = 1


class OldRedis:
    """A `run.OldStore` on Redis."""

    def __init__(self, url: str) -> None:
        """Create the client without connecting."""
        address = parse_address(url)
        self.name = address.shown
        self._client = RedisClient(address, connect_s=RedisStoreOptions().connect_s, answer_s=WAIT_S, most=1)
        self._keys = Keys(self._client, address.store_key)
        self._jobs = RedisJobs(self._keys)

    def stage(self) -> Stage:
        """Read the store's stage.

        Raises:
            SchemaTooNew: A newer callboard migrated it.
            StoreError: An unreleased build wrote it.
        """
        _, schema, ledger, _ = self._keys.marks("look")
        if schema in NEVER_RELEASED:
            raise refusals.never_released(self.name, NEVER_RELEASED[schema])
        if schema == UNDER_WAY:
            return Stage.UNDER_WAY
        if schema > SCHEMA:
            raise refusals.too_new(self.name, schema, SCHEMA)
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
            raise StoreError(f"job store {self.name}: it needs a key {keys.whole_name(taken)!a}, and another "
                             "application has one of that name; rename that one. Nothing was changed")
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
            raise StoreError(f"job store {self.name}: it has lost writes while it was migrated; run `callboard "
                             "migrate` again")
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
        self._client.close()

    def _put(self, writes: int, ledger: bytes, puts: Sequence[Put]) -> None:
        """Write entries ahead of their batch's ledger. Writing one twice is harmless."""
        out = Commands(writes + 1)
        for put in puts:
            out.put(put)
        self._write(ledger, ledger, out)

    def _write(self, before: bytes, after: bytes, out: Commands) -> None:
        self._keys.marks("write", before, after, out.packed())
