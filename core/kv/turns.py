"""The stored tickets of jobs with a serial key: see `core/limits/serial.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol
from zlib import crc32

from callboard.core.kv.job_states import StateReader, states_of
from callboard.core.kv.store import KvStore
from callboard.core.kv.values import InList, Put
from callboard.core.lifecycle import LIVE
from callboard.core.records import Ticket

if TYPE_CHECKING:
    from collections.abc import Collection

TURN: Final = "turn"
"""A ticket. Its id is the job's, its data are the key, its place is its number."""
_LINES: Final = 256
"""Tickets are spread over so many lines by their keys: a reader of one key reads one, and a new leader all."""


class _Store(KvStore, StateReader, Protocol):
    """A store that reads notes and the states of jobs."""


def put_ticket(ticket: Ticket) -> Put:
    """Return the write that stores a ticket."""
    return Put(TURN, ticket.job_id, ticket.key.encode(), _line_of(ticket.key), ticket.number)


def read_tickets(store: KvStore, lines: Collection[str]) -> tuple[Ticket, ...]:
    """Return the tickets in these lines. For no lines, the store is not asked."""
    found = store.notes([InList(TURN, line) for line in sorted(lines)]).notes if lines else ()
    return tuple(Ticket(note.id, note.data.decode(errors="replace"), note.place) for notes in found for note in notes)


def job_with_turn(store: _Store, key: str) -> str | None:
    """Return the id of the job that has a key's turn, or None between two jobs."""
    ids = [ticket.job_id for ticket in read_tickets(store, [_line_of(key)]) if ticket.key == key]
    states = states_of(store, ids)
    return next((job_id for job_id in ids if states.get(job_id) in LIVE), None)


def _line_of(key: str) -> str:
    return str(crc32(key.encode()) % _LINES)
