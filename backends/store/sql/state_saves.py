"""The states of serial keys that a finish stores with their jobs' outcomes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.kv.kinds import STATE
from callboard.core.kv.values import ABSENT

from .columns import new_version

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.records import Outcome
    from callboard.core.records.jobs import StateSave

    from .tx import Call, Tx


def state_locks(array: Callable[[Sequence[object]], object], outcomes: Sequence[Outcome]) -> list[Call]:
    """Build the locking read, if any outcome has a state. It opens the finish, as entries are locked before jobs."""
    keys = sorted({outcome.state.key for outcome in outcomes if outcome.state is not None})
    return [("kv.versions", STATE, array(keys))] if keys else []


class StateSaves:
    """The states of one transaction, written by `flush`."""

    def __init__(self, tx: Tx, outcomes: Sequence[Outcome]) -> None:
        """Read the states' versions."""
        self._tx = tx
        self._versions = {key: version for call in state_locks(tx.array, outcomes) for key, version, _ in tx.run(*call)}
        self._saves: dict[str, StateSave] = {}

    def add(self, save: StateSave) -> bool:
        """Accept a state. Return False if the stored one has changed since its job read it."""
        if save.key in self._saves or save.version != self._versions.get(save.key, ABSENT):
            return False
        self._saves[save.key] = save
        return True

    def flush(self) -> int:
        """Write the accepted states. Return their version, or 0 if there are none."""
        if not self._saves:
            return ABSENT
        tx, version = self._tx, new_version()
        claims, puts = list[tuple[object, ...]](), list[tuple[object, ...]]()
        for key, save in sorted(self._saves.items()):
            for kind, entry_id, data, list_name, position in save.writes:
                if data is None:
                    tx.do_for("kv.drop", [entry_id], kind)
                else:  # a missing row can't be locked, so the INSERT decides the race
                    is_new = (kind, entry_id, save.version) == (STATE, key, ABSENT)
                    (claims if is_new else puts).append((kind, entry_id, version, list_name, position, data))
        tx.many("kv.claim", claims)
        tx.many("kv.put", puts)
        return version
