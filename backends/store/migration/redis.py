"""A Redis store on its way. Old keys stay until all is copied, and a note that is written twice is the same."""

from __future__ import annotations

import secrets
from typing import TYPE_CHECKING, Any

from callboard.backends.ownfiles import files
from callboard.backends.store import refusals
from callboard.backends.store.redis.address import parse_address
from callboard.backends.store.redis.client import RedisClient
from callboard.backends.store.redis.notes import NotePart
from callboard.backends.store.redis.options import RedisStoreOptions
from callboard.backends.store.redis.part import SCHEMA, UNDER_WAY, pack_arguments, run_script
from callboard.backends.store.redis.scripts import Script
from callboard.core.errors import StoreError, StoreReset
from callboard.core.notes.values import Change

from .ledger import Ledger
from .links import WAIT_S
from .redis_parts import PARTS, Keys, not_carried, pulses
from .run import Report, Stage

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.notes.values import Put

    from .run import Pulse


class OldRedis(NotePart):
    """A `run.OldStore` on Redis. It writes notes as a store does, under the id that the store has on its way."""

    def __init__(self, url: str) -> None:
        """Connect to nothing yet."""
        address = parse_address(url)
        self.name = address.shown
        self._options = RedisStoreOptions()
        self._client = RedisClient(address, connect_s=self._options.connect_s, answer_s=WAIT_S, most=1)
        self._key = address.store_key
        self._keys = Keys(self._client, self._key.removesuffix(b"store"))
        text = files(__package__ or "").joinpath("marks.lua").read_text(encoding="utf-8")
        self._script = Script.of("marks", text)
        self._seen = 0

    def stage(self) -> Stage:
        """Look.

        Raises:
            SchemaTooNew: Raised when a newer callboard migrated it.
        """
        schema, _, ledger = self._marks("look")
        if schema == UNDER_WAY:
            return Stage.UNDER_WAY
        if schema > SCHEMA:
            raise refusals.too_new(self.name, schema, SCHEMA)
        if schema < SCHEMA:
            return Stage.OLD if schema else Stage.EMPTY
        return Stage.CARRIED if ledger else Stage.CURRENT

    def pulses(self) -> Mapping[str, Pulse]:
        """Of sessions, of the cluster's members, and of its lease."""
        found = pulses(self._keys)
        return found if self.stage() is Stage.OLD else {}

    def begin(self) -> None:
        """Give it a schema and an id at which every version stops. Scripts run one by one: none is under way."""
        self._marks("begin", secrets.token_hex(16), Ledger(1, not_carried(self._keys)).packed())

    def copy_batch(self) -> Ledger | None:
        """Copy the next entries; None when all are copied."""
        schema, self._store_id, before = self._marks("look")
        if schema != UNDER_WAY:
            return None
        ledger = Ledger.read(self.name, before or b"")
        name = ledger.next_of(PARTS)
        if name is None:
            return None
        try:
            ledger = ledger.copy(name, PARTS[name].read(self._keys, ledger.cursor), self._write)
        except StoreReset:
            if self.stage() in {Stage.CARRIED, Stage.CURRENT}:  # by another migration
                return None
            raise
        self._marks("advance", before, ledger.packed())
        return ledger

    def finish(self) -> None:
        """Let this version in. With another id once more, a slower migration can't write over what nodes do."""
        self._marks("finish", secrets.token_hex(16))

    def remove_old(self) -> Report | None:
        """Remove the old keys, and then the ledger."""
        schema, _, ledger = self._marks("look")
        if schema < SCHEMA or schema == UNDER_WAY:
            raise StoreError(f"job store {self.name}: it has lost writes while it was migrated; run `callboard "
                             "migrate` again")
        if not ledger:
            return None
        for part in PARTS.values():
            self._keys.remove(part.keys(self._keys))
        self._marks("forget")
        return Report(Ledger.read(self.name, ledger))

    def close(self) -> None:
        """Close its connection."""
        self._client.close()

    def _marks(self, act: str, *arguments: object) -> Sequence[Any]:
        """Run an act of marks.lua; schema, id and ledger as they were before it."""
        asked = pack_arguments(act, UNDER_WAY, SCHEMA, *arguments)
        found: list[Any] = run_script(self._client, self._script, self._key, asked)
        return found[1:]

    def _write(self, puts: Sequence[Put]) -> None:
        self.note([Change(puts)])
