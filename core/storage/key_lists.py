"""The wait lists of jobs that await admission: their names, and the position of a new job.

There is a list per key, tenant in a queue, tenant under a key, serial key and inactive queue, and one for delayed jobs.
Jobs that wait for a slot get a *slot list* for their key and queue, if other queues' jobs may have to pass them.
The store puts a new job into its list at once, and reports only counts per list to the leader. A hundred thousand jobs
thus make a few hundred change feed entries, and delay no others.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.caches import transient_cache
from callboard.core.checks import PRIORITY_MAX
from callboard.core.errors import CodecError
from callboard.core.kv.values import LIST_NAME_MAX
from callboard.core.storage.key_spec import KeySpec, unpack_key_spec
from callboard.core.storage.wait_lists import ADMIT_LATER, FOR_ADMISSION

if TYPE_CHECKING:
    from collections.abc import Iterable

KEY = f"{FOR_ADMISSION}key "
TENANT = f"{FOR_ADMISSION}tenant "
RESTS = f"{FOR_ADMISSION}rests "
"""Wait list prefixes, followed respectively by a key; a queue, a space and a tenant; a queue."""
SHARE: Final = f"{FOR_ADMISSION}share "
"""Prefix for a tenant under a key. The key's length, a space, the key and the tenant follow: both may have spaces."""
_PRIORITY_MS: Final = 1 << 44
"""Larger than any timestamp, yet small enough to keep positions within 2^53, as Redis requires."""
_WOKEN_MS: Final = _PRIORITY_MS // 2
"""What a woken job gains in its wait list: half a priority, as in its queue. It is also larger than any timestamp."""
_SLOT_MARK: Final = "\t"
"""In a slot list's name, the mark between tenant and queue. No key or tenant contains it."""
SERIAL: Final = f"{FOR_ADMISSION}serial "
"""Prefix for a serial key, which follows it."""
NO_TICKET: Final = _PRIORITY_MS
"""Offset of the time at which a job joins a serial key's list. Returning followers sort before it, by ticket."""


@transient_cache
def spec_of(key_spec: bytes) -> KeySpec:
    """Decode a job's key spec. An unreadable one counts as empty, so that it blocks no other job."""
    try:
        return unpack_key_spec(key_spec)
    except CodecError:
        return KeySpec("")


def tenant_and_keys(key_spec: bytes | None) -> tuple[str | None, tuple[str, ...]]:
    """Return the name of a job's tenant, or None, and its keys."""
    return (None, ()) if key_spec is None else (_tenant_in(key_spec), spec_of(key_spec).keys)


def serial_key(key_spec: bytes | None) -> str | None:
    """Return a job's serial key, if it has one."""
    return None if key_spec is None else spec_of(key_spec).serial or None


def serial_of_list(wait_list: str) -> str | None:
    """Return the serial key whose wait list this is, if it is one."""
    return wait_list[len(SERIAL) :] if wait_list.startswith(SERIAL) else None


def is_of_tenant(key_spec: bytes | None, tenant: str) -> bool:
    """Return whether a job belongs to the named tenant."""
    return key_spec is not None and _tenant_in(key_spec) == tenant


@transient_cache
def _tenant_in(key_spec: bytes) -> str | None:
    tenant = spec_of(key_spec).tenant
    return None if tenant is None else tenant.name


def wait_list_of(spec: KeySpec, key: str | None) -> str:
    """Return the list in which a job waits for a key or, without one, for its tenant's turn."""
    if key is not None:
        return KEY + key if spec.tenant is None else f"{SHARE}{len(key)} {key}{spec.tenant.name}"
    return f"{TENANT}{spec.queue} {spec.tenant.name if spec.tenant else ''}"


def slot_list_of(spec: KeySpec, key: str) -> str:
    """Return the list in which a job waits for both a key and a slot. Its name begins like a tenant's list's."""
    tenant = spec.tenant.name if spec.tenant else ""
    return f"{SHARE}{len(key)} {key}{tenant}{_SLOT_MARK}{spec.queue}"[:LIST_NAME_MAX]


def queue_of_slot_list(wait_list: str) -> str:
    """Return the queue of a slot list."""
    return wait_list.partition(_SLOT_MARK)[2]


def is_slot_list(wait_list: str) -> bool:
    """Return whether the jobs of a wait list wait for both a key and a slot."""
    return _SLOT_MARK in wait_list


@transient_cache
def key_of_list(wait_list: str) -> str | None:
    """Return the key that a wait list belongs to, if any."""
    if wait_list.startswith(SHARE):
        length, _, rest = wait_list[len(SHARE) :].partition(" ")
        return rest[: int(length)] if length.isdecimal() else rest
    return wait_list[len(KEY) :] if wait_list.startswith(KEY) else None


def tenant_of_list(wait_list: str) -> str | None:
    """Return the tenant whose wait list in a queue this is, if it is one."""
    return wait_list[len(TENANT) :].partition(" ")[2] if wait_list.startswith(TENANT) else None


def tenant_under_key(wait_list: str) -> str | None:
    """Return the tenant whose wait list under a key this is, if it is one."""
    key = key_of_list(wait_list) if wait_list.startswith(SHARE) else None
    if key is None:
        return None
    return wait_list[len(SHARE) :].partition(" ")[2][len(key) :].partition(_SLOT_MARK)[0] or None


def queue_of_list(wait_list: str) -> str:
    """Return the queue of a tenant's wait list."""
    return wait_list[len(TENANT) :].partition(" ")[0]


def resting_queue(wait_list: str) -> str | None:
    """Return the paused or unserved queue that a wait list belongs to, if any."""
    return wait_list.removeprefix(RESTS) if wait_list.startswith(RESTS) else None


def position_of(spec: KeySpec, asked_ms: int, *, woken: bool = False) -> int:
    """Return a job's position in its wait list, lowest first: by priority, then woken jobs, then by due time."""
    position = (PRIORITY_MAX - spec.priority) * _PRIORITY_MS + asked_ms
    return position - _WOKEN_MS if woken and position >= _WOKEN_MS else position


def asked_ms_of(position: int) -> int:
    """Return the due time in a position; 0 for a job that returned to the head, and whose due time is unknown."""
    return position % _WOKEN_MS


def next_level(position: int) -> int:
    """Return the position at which the next lower priority begins. Woken jobs count as a priority of their own."""
    return position - asked_ms_of(position) + _WOKEN_MS


def has_priorities(wait_list: str) -> bool:
    """Return whether a wait list is in the order of `position_of`."""
    return wait_list.startswith((KEY, SHARE, TENANT, RESTS))


def has_woken(position: int) -> bool:
    """Return whether a position is that of a woken job."""
    return position % _PRIORITY_MS >= _WOKEN_MS


@transient_cache
def first_wait_list(key_spec: bytes, delay_ms: int) -> tuple[str, int]:
    """Return a new job's wait list, and its position as an offset from the store's clock.

    Args:
        key_spec: The encoded key spec, as in `NewJob`.
        delay_ms: The delay until the job may start.
    """
    spec = spec_of(key_spec)
    if spec.serial and delay_ms <= 0:
        return SERIAL + spec.serial, NO_TICKET
    if delay_ms > 0 or not (spec.keys or spec.tenant):
        return ADMIT_LATER, delay_ms
    return wait_list_of(spec, None if spec.tenant else spec.keys[0]), position_of(spec, 0)


class Joined(NamedTuple):
    """A change feed entry that counts the jobs which joined a wait list.

    Attributes:
        position: The lowest of their positions.
    """

    jobs: int
    position: int
    wait_list: str

    def pack(self) -> bytes:
        """Encode the entry. The stores' scripts produce the same format."""
        return f"{self.jobs} {self.position} {self.wait_list}".encode()


def joined(positions: Iterable[tuple[str, int]]) -> list[Joined]:
    """Summarise (wait list, position) pairs as change feed entries."""
    found: dict[str, Joined] = {}
    for wait_list, position in positions:
        before = found.get(wait_list)
        jobs, first = (0, position) if before is None else before[:2]
        found[wait_list] = Joined(jobs + 1, min(position, first), wait_list)
    return list(found.values())


def unpack_joined(data: bytes | None) -> Joined | None:
    """Decode a `Joined` entry; None if it is malformed."""
    jobs, _, rest = (data or b"").decode("utf-8", "replace").partition(" ")
    position, _, wait_list = rest.partition(" ")
    valid = jobs.isdecimal() and position.isdecimal() and wait_list
    return Joined(int(jobs), int(position), wait_list) if valid else None
