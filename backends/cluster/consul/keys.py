"""An installation's keys: its id, who holds the term and the locks, and the last broadcasts.

    NAME/cluster/state/id        random; each write checks that it is still there
    NAME/cluster/state/term      held by the leader's session
    NAME/cluster/state/sequence  the number of the last broadcast
    NAME/cluster/locks/HASH      held by the lock's session
    NAME/cluster/bus/BUCKET/N    a broadcast; a bucket has 32

A fencing token is the key's ModifyIndex when it was acquired: a Raft log index, which only grows.
"""

from __future__ import annotations

import base64
import binascii
import logging
import re
import secrets
import threading
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.codec import BROADCAST_MAX_BYTES, decode, encode
from callboard.core.errors import ClusterReset, CodecError

from .client import CONFLICT, OK, Answer, rows

if TYPE_CHECKING:
    from .client import ConsulClient
    from .leases import Lease

_HELD_MAX_BYTES: Final = 8_192
_HANDLE: Final = re.compile(r"[0-9a-f]{32}\Z")
_OPENINGS: Final = 8
_ID: Final = 64
_TTL_MAX_MS: Final = 86_400_000
_NUMBER_MAX: Final = 1 << 62
_DIGITS_MAX: Final = 19
_STATE_KEYS_MAX: Final = 100
_DENIED: Final = "ermission denied"
_LOG: Final = logging.getLogger(__name__)

CONSISTENT: Final = ("consistent", "")
BUCKET: Final = 32
BUCKETS_KEPT: Final = 32
"""The number of full buckets retained besides the current one."""
MESSAGES_KEPT: Final = BUCKET * BUCKETS_KEPT
_TRIES: Final = 200


class KeyValue(NamedTuple):
    """A key's value, its modify index, and the session that holds it (empty for none)."""

    value: bytes
    modified: int
    session: str


class HeldKey(NamedTuple):
    """A key that a session holds.

    Attributes:
        key: The lock's name; empty for the term.
        holder: The lock's holder or the term's owner.
        handle: The lease's handle.
        number: The fencing number.
        modified: The Raft index of its last change.
    """

    key: str
    holder: str
    handle: str
    ttl_s: float
    number: int
    session: str
    modified: int


class State(NamedTuple):
    """The current term, if any, and the last broadcast number with its key's ModifyIndex (0 if none)."""

    term: HeldKey | None
    newest: int
    newest_index: int


class Keys:
    """Access to an installation's keys."""

    def __init__(self, client: ConsulClient) -> None:
        """Read the cluster's id, creating it if necessary.

        Raises:
            ClusterUnavailable: Consul does not answer or refuses.
        """
        self.client = client
        self.root = f"{client.address.name}/cluster/"
        self.term = f"{self.root}state/term"
        self.sequence = f"{self.root}state/sequence"
        self._id_key = f"{self.root}state/id"
        self.cluster_id, self._id_index = self._open()

    def _open(self) -> tuple[str, int]:
        for _ in range(_OPENINGS):
            row = self.row(self._id_key)
            if row is not None:
                name = row.value.decode("ascii", "replace")
                if not 0 < len(name) <= _ID or not name.isalnum():
                    raise self.client.unavailable(
                        f"the key {self._id_key} is not callboard's; delete it, or choose a name="
                    )
                return name, row.modified
            new = {"Verb": "cas", "Key": self._id_key, "Index": 0, "Value": b64(secrets.token_hex(16).encode())}
            self.write([new], checked=False)
        raise self.client.unavailable("its keys were changed concurrently on every attempt")

    def state(self, client: ConsulClient | None = None, *, consistent: bool = True) -> State:
        """Read the current term and the last broadcast's number.

        Raises:
            ClusterUnavailable: Consul does not answer, or was emptied.
        """
        consistency = [CONSISTENT] if consistent else []
        answer = (client or self.client).get(f"kv/{self.root}state/", ("recurse", ""), *consistency)
        found = {
            key: row
            for each in rows(answer, self.client, _STATE_KEYS_MAX)
            if (key := each.get("Key")) is not None and (row := row_of(each)) is not None
        }
        own = found.get(self._id_key)
        if own is None or own.value != self.cluster_id.encode():
            raise ClusterReset(self.client.unavailable("was emptied or replaced; start the node again").message)
        self._id_index = own.modified
        term, sequence = found.get(self.term), found.get(self.sequence)
        held = held_of(term, "") if term is not None else None
        return State(held, _number(sequence) if sequence else 0, sequence.modified if sequence else 0)

    def row(self, key: str) -> KeyValue | None:
        """Read one key consistently."""
        found = rows(self.client.get(f"kv/{key}", CONSISTENT), self.client, 1)
        return row_of(found[0]) if found else None

    def take(self, path: str, key: str, holder: str, ttl_s: float, lease: Lease, old: HeldKey | None) -> HeldKey | None:
        """Acquire a key that is free, or take it over from `old` with the same number. Return None otherwise."""
        encoded = encode([key, holder, lease.handle, round(ttl_s * 1000), old.number if old else 0])
        lock = {"Verb": "lock", "Key": path, "Value": b64(encoded), "Session": lease.session}
        operations: list[dict[str, Any]] = [lock]
        if old is not None:
            index = {"Verb": "check-index", "Key": path, "Index": old.modified}
            operations = [index, {"Verb": "unlock", "Key": path, "Value": b64(encoded), "Session": old.session}, lock]
        done = self.write(operations)
        if done is None:
            return None
        taken = row_of(done[-1])
        if taken is None:
            raise self.client.unavailable("did not say where in its log a key was taken")
        return HeldKey(
            key, holder, lease.handle, ttl_s, old.number if old else taken.modified, lease.session, taken.modified
        )

    def free(self, path: str, held: HeldKey) -> bool:
        """Delete a key if it is unchanged since `held` was read."""
        # delete-cas would also succeed for a missing key
        index = {"Verb": "check-index", "Key": path, "Index": held.modified}
        return self.write([index, {"Verb": "delete", "Key": path}]) is not None

    def write(self, operations: list[dict[str, Any]], *, checked: bool = True) -> list[dict[str, Any]] | None:
        """Run a transaction, and return each operation's result, or None if it was rolled back.

        Raises:
            ClusterUnavailable: Consul was emptied; or it does not answer, and may have done it.
        """
        for _ in range(_OPENINGS):
            check = {"Verb": "check-index", "Key": self._id_key, "Index": self._id_index} if checked else None
            answer = self.client.put("txn", [{"KV": one} for one in [check, *operations] if one])
            if answer.status == OK:
                return _results(answer)[checked:]
            if answer.status != CONFLICT:
                raise self.client.unexpected(answer)
            if _DENIED in answer.error_text():
                raise self.client.unavailable(f"the token may not write below {self.root}: {answer.error_text()}")
            if not checked or _first_failed(answer) != 0:
                return None
            self.state()  # raises unless the id is still ours: somebody wrote it again
        raise self.client.unavailable("its keys were changed concurrently on every attempt")


def held_of(row: KeyValue, key: str) -> HeldKey | None:
    """Decode a key's holder. Return None if it is free or, with a warning, if its value is malformed."""
    if not row.session:
        return None
    try:
        match decode(row.value, max_bytes=_HELD_MAX_BYTES):
            case [str(its_key), str(holder), str(handle), int(ttl_ms), int(number)] if (
                its_key == key
                and holder
                and _HANDLE.match(handle)
                and 0 < ttl_ms <= _TTL_MAX_MS
                and 0 <= number < _NUMBER_MAX
            ):
                return HeldKey(key, holder, handle, ttl_ms / 1000, number or row.modified, row.session, row.modified)
            case _:
                problem: object = "not a valid holder record"
    except CodecError as error:
        problem = error
    _LOG.warning("a cluster key on Consul is held by something other than callboard: %s", problem)
    return None


def _number(sequence: KeyValue) -> int:
    """Return the last broadcast's number. A new sequence starts at its Raft index, above all earlier numbers."""
    text = sequence.value
    given = int(text) if text.isdigit() and len(text) <= _DIGITS_MAX else 0
    return given if 0 < given < _NUMBER_MAX else sequence.modified


def row_of(found: dict[str, Any]) -> KeyValue | None:
    """Parse a key from Consul's JSON, or return None if it is malformed."""
    match found:
        case {"Value": (str() | None) as value, "ModifyIndex": int(index)} if 0 < index < _NUMBER_MAX:
            session = found.get("Session")
            try:
                return KeyValue(
                    base64.b64decode(value or "", validate=True), index, session if isinstance(session, str) else ""
                )
            except binascii.Error, ValueError:
                return None
        case _:
            return None


def _results(answer: Answer) -> list[dict[str, Any]]:
    match answer.data:
        case {"Results": list(results)}:
            return [kv for one in results if isinstance(one, dict) and isinstance(kv := one.get("KV"), dict)]
        case _:
            return []


def _first_failed(answer: Answer) -> int:
    match answer.data:
        case {"Errors": [{"OpIndex": int(number)}, *_]}:
            return number
        case _:
            return -1


def b64(value: bytes) -> str:
    """Encode a value in base64, as transactions require."""
    return base64.b64encode(value).decode("ascii")


# Broadcasts: one key each, numbered by a sequence that senders increment. The last thousand are retained. Identical
# messages get separate keys, because rewriting a value does not wake Consul's watchers.


class Bus:
    """The sender and reader of broadcasts."""

    def __init__(self, keys: Keys) -> None:
        self._keys = keys
        self._root = f"{keys.root}bus/"
        self._sending = threading.Lock()  # so that one process's threads don't race for a number
        self._last = (0, 0)  # the last known broadcast number, and the sequence key's ModifyIndex

    def send(self, message: bytes) -> None:
        """Send a broadcast under the next number.

        Raises:
            ClusterUnavailable: It may not have been sent.
        """
        with self._sending:
            for _ in range(_TRIES):
                number, modified = self._last
                done = self._keys.write(self._operations(number + 1, modified, message)) if number else None
                if done is not None:
                    sequence = row_of(done[0]) if done else None
                    self._last = (number + 1, sequence.modified) if sequence is not None else (0, 0)
                    return
                state = self._keys.state()
                self._last = (state.newest, state.newest_index)
                if not state.newest:
                    self._begin()
        raise self._keys.client.unavailable("too many broadcasts are being sent at once; try again")

    def _begin(self) -> None:
        """Create the sequence, and delete the broadcasts of any earlier one."""
        self._keys.write(
            [
                {"Verb": "cas", "Key": self._keys.sequence, "Index": 0, "Value": b64(b"0")},
                {"Verb": "delete-tree", "Key": self._root},
            ]
        )

    def _operations(self, number: int, index: int, message: bytes) -> list[dict[str, Any]]:
        operations: list[dict[str, Any]] = [
            {"Verb": "cas", "Key": self._keys.sequence, "Index": index, "Value": b64(b"%d" % number)},
            {"Verb": "set", "Key": f"{self._bucket(number)}{number % BUCKET:02}", "Value": b64(message)},
        ]
        old = number - (BUCKETS_KEPT + 1) * BUCKET
        if number % BUCKET == 0 and old >= 0:
            operations.append({"Verb": "delete-tree", "Key": self._bucket(old)})
        return operations

    def _bucket(self, number: int) -> str:
        return f"{self._root}{number // BUCKET:019}/"

    def newest(self) -> int:
        """Return the last broadcast's number, creating the sequence if necessary."""
        for _ in range(_TRIES):
            if number := self._keys.state().newest:
                return number
            self._begin()
        raise self._keys.client.unavailable("its keys were changed concurrently on every attempt")

    def after(self, number: int, limit: int) -> list[tuple[int, bytes | None]]:
        """Return up to `limit` broadcasts numbered above `number`, in order, with None for an oversized one."""
        newest = self._keys.state(consistent=False).newest
        first = max(number + 1, newest - MESSAGES_KEPT + 1)
        found: list[tuple[int, bytes | None]] = []
        while first <= newest and len(found) < limit:
            bucket = self._read(first)
            first_of_next = (first // BUCKET + 1) * BUCKET
            for each in range(first, min(first_of_next, newest + 1)):
                row = bucket.get(f"{self._bucket(each)}{each % BUCKET:02}")
                if row is not None:
                    found.append((each, row.value if len(row.value) <= BROADCAST_MAX_BYTES else None))
            first = first_of_next
        return found[:limit]

    def _read(self, number: int) -> dict[str, KeyValue]:
        answer = self._keys.client.get(f"kv/{self._bucket(number)}", ("recurse", ""))
        found = rows(answer, self._keys.client, BUCKET)
        return {
            key: row for each in found if isinstance(key := each.get("Key"), str) and (row := row_of(each)) is not None
        }
