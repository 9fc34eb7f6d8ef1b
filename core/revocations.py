"""Revoked tokens of the HTTP API: one entry for each name, whose position is the time of the revocation."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.kv.values import Change, InList, Put

if TYPE_CHECKING:
    from callboard.core.kv.store import KvStore

REVOKED: Final = "revoked"


def revoke(store: KvStore, name: str, until_ms: int) -> None:
    """Durably void all tokens of this name that were issued up to an instant."""
    store.apply_changes([Change([Put(REVOKED, name, b"", position=until_ms)])], durable=True)


def read_revocations(store: KvStore) -> dict[str, int]:
    """Return, by name, the instant up to which issued tokens are void."""
    return {entry.id: entry.position for entry in store.read_entries([InList(REVOKED)]).entries[0]}
