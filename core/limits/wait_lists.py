"""The lines in which jobs wait to be let in: their names, and where a job that is pushed stands.

A line is that of a key, of a tenant in a queue, of a tenant under a key, of a serial key, of a queue that gives
nothing away, or of those that wait for their time.
The store puts a new job into its line at once, and tells the leader how many joined which: a hundred thousand jobs
are a few hundred pieces of news, so nobody waits behind them.
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.definitions.options import PRIORITY_MAX
from callboard.core.errors import CodecError
from callboard.core.limits.key_spec import KeySpec, unpack_about
from callboard.core.storage.wait_lists import FOR_GATE, GATE_LATER

if TYPE_CHECKING:
    from collections.abc import Iterable

KEY, TENANT, RESTS = f"{FOR_GATE}key ", f"{FOR_GATE}tenant ", f"{FOR_GATE}rests "
"""How the names of lines begin; what follows is a key; a queue, a space and a tenant; a queue."""
SHARE: Final = f"{FOR_GATE}share "
"""Of a tenant under a key; what follows is the key's length, a space, the key and the tenant: both may have spaces."""
_PRIORITY_MS: Final = 1 << 44
"""More than any instant; and no place is beyond 2^53, as Redis has to keep it."""
SERIAL: Final = f"{FOR_GATE}serial "
"""Followed by a serial key."""
NO_TICKET: Final = _PRIORITY_MS
"""Added to the time at which a job joins a serial key's line. Followers that return stand before it, by ticket."""


@lru_cache(maxsize=4096)
def about_of(gate: bytes) -> KeySpec:
    """What a job says; what can't be read says nothing, and holds up nobody."""
    try:
        return unpack_about(gate)
    except CodecError:
        return KeySpec("")


def tenant_and_keys(gate: bytes | None) -> tuple[str | None, tuple[str, ...]]:
    """Return the name of a job's tenant, or None, and its keys."""
    return (None, ()) if gate is None else (_tenant_in(gate), about_of(gate).keys)


def serial_key(gate: bytes | None) -> str | None:
    """Return a job's serial key, if it has one."""
    return None if gate is None else about_of(gate).serial or None


def serial_of_line(line: str) -> str | None:
    """Return the serial key whose wait list this is, if it is one."""
    return line[len(SERIAL):] if line.startswith(SERIAL) else None


def is_of_tenant(gate: bytes | None, tenant: str) -> bool:
    """Whether a job was pushed for the tenant of this name."""
    return gate is not None and _tenant_in(gate) == tenant


@lru_cache(maxsize=4096)
def _tenant_in(gate: bytes) -> str | None:
    tenant = about_of(gate).tenant
    return None if tenant is None else tenant.name


def line_of(about: KeySpec, key: str | None) -> str:
    """The line in which it waits for a key, or for its tenant's turn."""
    if key is not None:
        return KEY + key if about.tenant is None else f"{SHARE}{len(key)} {key}{about.tenant.name}"
    return f"{TENANT}{about.queue} {about.tenant.name if about.tenant else ''}"


def key_of_line(line: str) -> str | None:
    """The key that a line is for, if it is one's."""
    if line.startswith(SHARE):
        length, _, rest = line[len(SHARE):].partition(" ")
        return rest[: int(length)] if length.isdecimal() else rest
    return line[len(KEY):] if line.startswith(KEY) else None


def tenant_of_line(line: str) -> str | None:
    """The tenant that a line is for, if it is one's."""
    return line[len(TENANT):].partition(" ")[2] if line.startswith(TENANT) else None


def tenant_under_key(line: str) -> str | None:
    """Return the tenant whose wait list under a key this is, if it is one."""
    key = key_of_line(line) if line.startswith(SHARE) else None
    return None if key is None else line[len(SHARE):].partition(" ")[2][len(key):]


def queue_of_line(line: str) -> str:
    """The queue of a tenant's line."""
    return line[len(TENANT):].partition(" ")[0]


def resting_queue(line: str) -> str | None:
    """The queue that a line waits for: it is paused, or no node serves it."""
    return line.removeprefix(RESTS) if line.startswith(RESTS) else None


def place_of(about: KeySpec, asked_ms: int) -> int:
    """A job's place in its line, the lowest first: by priority, then by when it asked."""
    return (PRIORITY_MAX - about.priority) * _PRIORITY_MS + asked_ms


def asked_ms_of(place: int) -> int:
    """When the job at this place asked; 0: it was let in, and stands in front now."""
    return place % _PRIORITY_MS


@lru_cache(maxsize=4096)
def first_line(gate: bytes, delay_ms: int) -> tuple[str, int]:
    """Where a new job stands: its line, and its place behind the store's clock.

    Args:
        gate: what it says of its keys and its tenant, as `NewJob` has it.
        delay_ms: until it may begin.
    """
    about = about_of(gate)
    if about.serial and delay_ms <= 0:
        return SERIAL + about.serial, NO_TICKET
    if delay_ms > 0 or not (about.keys or about.tenant):
        return GATE_LATER, delay_ms
    return line_of(about, None if about.tenant else about.keys[0]), place_of(about, 0)


class Joined(NamedTuple):
    """News of a line: so many new jobs stand in it.

    Attributes:
        place: the lowest of theirs.
    """

    jobs: int
    place: int
    line: str

    def pack(self) -> bytes:
        """As bytes, which the stores' scripts make, too."""
        return f"{self.jobs} {self.place} {self.line}".encode()


def joined(places: Iterable[tuple[str, int]]) -> list[Joined]:
    """The news of these lines and places."""
    found: dict[str, Joined] = {}
    for line, place in places:
        before = found.get(line)
        jobs, first = (0, place) if before is None else before[:2]
        found[line] = Joined(jobs + 1, min(place, first), line)
    return list(found.values())


def unpack_joined(data: bytes | None) -> Joined | None:
    """From bytes; None where they are none of ours."""
    jobs, _, rest = (data or b"").decode("utf-8", "replace").partition(" ")
    place, _, line = rest.partition(" ")
    return Joined(int(jobs), int(place), line) if jobs.isdecimal() and place.isdecimal() and line else None
