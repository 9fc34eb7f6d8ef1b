"""The envelope of a cluster broadcast: sender, target, sequence number and MAC. To "seal" it here is to sign it.

On the wire it is msgpack `[version, key id, mac, inner]`; inner is msgpack of the Envelope's fields. The mac is over
inner's bytes as they came, so that nothing has to be encoded again to check it.
"""

from __future__ import annotations

import hashlib
import heapq
import hmac
from enum import IntEnum
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from callboard.core.codec import BROADCAST_MAX_BYTES, FRAME_MAX_BYTES, encode
from callboard.core.errors import CodecError, PayloadTooLarge
from callboard.core.storage.payload_keys import key_bytes

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

VERSION: Final = 1
NAME_MAX: Final = 255
"""The maximum bytes of a cluster id, sender, target or correlation id."""
BODY_MAX_BYTES: Final = BROADCAST_MAX_BYTES - 2_048
"""Limit of one broadcast's body; the rest is for the envelope."""
PARTS_MAX: Final = -(-FRAME_MAX_BYTES // BODY_MAX_BYTES)
"""The maximum broadcasts per reply. Together they hold as much as a frame on a node's socket."""
NUMBER_MAX: Final = 2**62
CLIENT: Final = "client-"
"""The prefix of a client's id. A node uses its boot id, which never has this prefix."""
TIMEOUT_MAX_S: Final = 300.0

PROGRAM_MARK: Final = b"callboard/user\n"
"""The prefix of an application's own broadcasts over the same backend. Nodes ignore them."""

_CONTEXT: Final = b"callboard broadcast 1\0"  # so that our MACs are not valid in another protocol
_outer = msgspec.msgpack.Decoder(tuple[int, str, bytes, bytes])
_inner = msgspec.msgpack.Decoder(tuple[str, str, int, str, int, str, float, int, int, bytes])
SENDERS_MAX: Final = 1_024
"""The maximum number of senders whose sequence numbers are remembered."""
WINDOW: Final = 32
"""Sequence numbers remembered per sender. Reordered broadcasts are accepted within this window."""
AHEAD_MAX_S: Final = 86_400.0
"""The most by which a sender's clock may be ahead. Evicting one that is years ahead would make all others seem old."""


class Kind(IntEnum):
    """The type of a broadcast: a one-way message, a request or a reply."""

    TELL = 0
    REQUEST = 1
    REPLY = 2


class Envelope(NamedTuple):
    """One broadcast.

    Attributes:
        sender: A node's boot id, or a client's id.
        sequence: A number that grows with each broadcast of the sender.
        target: The boot id or client's id that it is for; empty means every node.
        body: A message, or a part of one.
        correlation: The id that links a request and its reply.
        timeout_s: How long the sender of a request waits; a hint.
        part, parts: This part's number, and the total number of parts.
    """

    cluster_id: str
    sender: str
    sequence: int
    target: str
    kind: Kind
    body: bytes
    correlation: str = ""
    timeout_s: float = 0.0
    part: int = 0
    parts: int = 1


class SignedEnvelope(NamedTuple):
    """A parsed broadcast that is well formed but not yet verified."""

    envelope: Envelope
    key_id: str
    mac: bytes
    inner: bytes


class ClusterKeys:
    """The keys that nodes and clients share: none, one, or two during a rotation. They are never displayed."""

    __slots__ = ("_keys",)

    def __init__(self, texts: Sequence[str] = ()) -> None:
        """Load the keys. The first one signs, and any one verifies.

        Raises:
            InvalidArgument: One is under 32 characters, or there are more than two; shows none of them.
        """
        keys = key_bytes(texts, "cluster")
        self._keys = {hashlib.sha256(b"callboard key id\0" + key).hexdigest()[:8]: key for key in keys}

    @classmethod
    def of(cls, text: str) -> ClusterKeys:
        """Parse a setting of up to two comma-separated keys. Raises InvalidArgument."""
        return cls([part.strip() for part in text.split(",")] if text else ())

    def __bool__(self) -> bool:
        """Return True if there is a key, in which case every broadcast must be authenticated."""
        return bool(self._keys)

    def __repr__(self) -> str:
        """Show only the number of keys."""
        return f"<{len(self._keys)} cluster key(s)>"

    def sign(self, inner: bytes) -> tuple[str, bytes]:
        """Return the first key's id and MAC. Both are empty if there is no key."""
        for key_id, key in self._keys.items():
            return key_id, _mac(key, inner)
        return "", b""

    def verify(self, sealed: SignedEnvelope) -> bool:
        """Return True if one of the keys made this MAC, or if there is no key."""
        if not self._keys:
            return True
        key = self._keys.get(sealed.key_id)
        return key is not None and hmac.compare_digest(_mac(key, sealed.inner), sealed.mac)

    def signed(self, data: bytes, subject: str) -> bytes:
        """Return data with its signature, for a key-value entry. It is valid only for this subject."""
        return msgspec.msgpack.encode((VERSION, *self.sign(f"{subject}\0".encode() + data), data))

    def verified(self, signed: bytes, subject: str) -> bytes:
        """Return the data of `signed`. Raises CodecError if it is malformed, or its writer has other keys."""
        try:
            version, key_id, mac, data = _outer.decode(signed)
        except (msgspec.MsgspecError, ValueError) as error:
            raise CodecError("not readable", cause=error) from error
        key = self._keys.get(key_id)
        is_authentic = key is not None and hmac.compare_digest(_mac(key, f"{subject}\0".encode() + data), mac)
        if version != VERSION or ((self._keys or mac) and not is_authentic):
            raise CodecError("not authentic" if mac else "not signed")
        return data


def _mac(key: bytes, inner: bytes) -> bytes:
    return hmac.digest(key, _CONTEXT + inner, "sha256")


def seal(envelope: Envelope, keys: ClusterKeys) -> bytes:
    """Encode and sign a broadcast.

    Raises:
        PayloadTooLarge: The body exceeds its limit (62 KiB); see `parts_of`.
    """
    e = envelope
    if len(e.body) > BODY_MAX_BYTES:
        raise PayloadTooLarge(
            f"a message through the cluster backend is at most {BODY_MAX_BYTES:,} bytes, this one has {len(e.body):,}"
        )
    inner = encode(
        [
            e.cluster_id,
            e.sender,
            e.sequence,
            e.target,
            int(e.kind),
            e.correlation,
            float(e.timeout_s),
            e.part,
            e.parts,
            e.body,
        ],
        max_bytes=BROADCAST_MAX_BYTES,
        what="broadcast",
    )
    return encode([VERSION, *keys.sign(inner), inner], max_bytes=BROADCAST_MAX_BYTES, what="broadcast")


def unseal(data: bytes) -> SignedEnvelope:
    """Parse a broadcast from untrusted bytes, without verifying its MAC.

    Raises:
        CodecError: The bytes are malformed or exceed a limit.
    """
    if len(data) > BROADCAST_MAX_BYTES:
        raise CodecError(f"{len(data):,} bytes exceed the limit of a broadcast, {BROADCAST_MAX_BYTES:,}")
    try:
        version, key_id, mac, inner = _outer.decode(data)
        if version != VERSION:
            raise CodecError(f"a broadcast of version {version}; this node speaks {VERSION}")
        cluster_id, sender, sequence, target, kind, correlation, timeout_s, part, parts, body = _inner.decode(inner)
        envelope = Envelope(cluster_id, sender, sequence, target, Kind(kind), body, correlation, timeout_s, part, parts)
    except (msgspec.MsgspecError, ValueError, RecursionError, OverflowError) as error:
        raise CodecError(f"not a callboard broadcast: {error}"[:300], cause=error) from error
    _check(envelope)
    return SignedEnvelope(envelope, key_id, mac, inner)


def _check(e: Envelope) -> None:
    names = (e.cluster_id, e.sender, e.target, e.correlation)
    if not e.sender or any(len(name.encode()) > NAME_MAX or not name.isprintable() for name in names):
        raise CodecError("a broadcast with names out of their limits")
    if not 0 < e.sequence <= NUMBER_MAX or not 0 <= e.part < e.parts <= PARTS_MAX or len(e.body) > BODY_MAX_BYTES:
        raise CodecError("a broadcast with numbers out of their limits")
    if not 0.0 <= e.timeout_s <= TIMEOUT_MAX_S:  # also rejects NaN
        raise CodecError("a broadcast with a time out of its limits")


def parts_of(body: bytes) -> tuple[bytes, ...]:
    """Split a long reply into parts that each fit one broadcast.

    Raises:
        PayloadTooLarge: It exceeds 1 MiB.
    """
    if len(body) > FRAME_MAX_BYTES:
        raise PayloadTooLarge(f"an answer is at most {FRAME_MAX_BYTES:,} bytes, this one has {len(body):,}")
    return tuple(body[at : at + BODY_MAX_BYTES] for at in range(0, len(body), BODY_MAX_BYTES)) or (b"",)


class Sender:
    """The numbering and signing of one node's or client's broadcasts. Not thread-safe: they must be sent in order."""

    def __init__(self, cluster_id: str, me: str, keys: ClusterKeys) -> None:
        """Create a sender with the id `me`."""
        self._cluster_id = cluster_id
        self._me = me
        self._keys = keys
        self._last = 0

    def seal(
        self,
        kind: Kind,
        body: bytes,
        wall_s: float,
        *,
        target: str = "",
        correlation: str = "",
        timeout_s: float = 0.0,
        part: int = 0,
        parts: int = 1,
    ) -> bytes:
        """Number, encode and sign the next broadcast. Raises PayloadTooLarge.

        Its number is the wall clock's microseconds, or one more than the last where that clock did not move on: so a
        receiver that has forgotten old senders can still tell what is older than all that it remembers.
        """
        self._last = max(self._last + 1, int(wall_s * 1e6))
        return seal(
            Envelope(
                self._cluster_id,
                self._me,
                self._last,
                target,
                kind,
                body,
                correlation,
                min(max(timeout_s, 0.0), TIMEOUT_MAX_S),
                part,
                parts,
            ),
            self._keys,
        )


# The filter for incoming broadcasts: from this cluster, authenticated, from a known sender, and not replayed.


class _Received(NamedTuple):
    """A sender's highest sequence number, its highest forgotten one, and its recent ones."""

    highest: int
    floor: int
    numbers: set[int]


class Replays:
    """Replay detection in bounded memory. Anything that might be a replay counts as one.

    It remembers each sender's last 32 numbers and the highest forgotten one. It remembers 1,024 senders and the highest
    number of any evicted one, which a new sender must exceed. Senders with the lowest numbers are evicted first, so
    that one whose clock is ahead does not shut out the others.
    """

    def __init__(self, senders_max: int = SENDERS_MAX) -> None:
        self._senders_max = senders_max
        self._seen: dict[str, _Received] = {}
        self._lowest: list[tuple[int, str]] = []  # a heap of the senders, by a number that each has reached
        self._floor = 0

    def accept(self, sender: str, sequence: int) -> bool:
        """Record a sequence number, and return True if it is new."""
        seen = self._seen.get(sender)
        highest, floor, numbers = seen or _Received(0, self._floor, set())
        if sequence <= floor or sequence in numbers:
            return False
        numbers.add(sequence)
        if len(numbers) > WINDOW:
            floor = min(numbers)
            numbers.discard(floor)
        self._seen[sender] = _Received(max(highest, sequence), floor, numbers)
        if seen is None:
            heapq.heappush(self._lowest, (sequence, sender))
        if len(self._seen) > self._senders_max:
            self._forget_lowest()
        return True

    def _forget_lowest(self) -> None:
        """Drop the sender whose highest number is the lowest; the heap learns of higher ones only here."""
        reached, sender = self._lowest[0]
        while (highest := self._seen[sender].highest) != reached:
            heapq.heapreplace(self._lowest, (highest, sender))
            reached, sender = self._lowest[0]
        heapq.heappop(self._lowest)
        del self._seen[sender]
        self._floor = max(self._floor, highest)


class BroadcastFilter:
    """One receiver's filter for broadcasts. Not thread-safe."""

    def __init__(self, cluster_id: str, keys: ClusterKeys, replays: Replays | None = None) -> None:
        self._cluster_id = cluster_id
        self._keys = keys
        self._replays = Replays() if replays is None else replays

    def refusal(self, sealed: SignedEnvelope, known: Callable[[str], bool], wall_s: float) -> str:
        """Return the reason to refuse a broadcast, or an empty string to accept it. Each is accepted only once.

        Args:
            sealed: A broadcast addressed to this receiver.
            known: Returns True for a member or client. It is called only for authentic broadcasts.
            wall_s: The receiver's wall clock.
        """
        envelope = sealed.envelope
        if envelope.cluster_id != self._cluster_id:
            return "another cluster"
        if not self._keys.verify(sealed):
            return "not authentic" if sealed.mac else "not signed"
        if envelope.sequence > (wall_s + AHEAD_MAX_S) * 1e6:
            return "a day ahead"
        if not known(envelope.sender):
            return "unknown sender"
        return "" if self._replays.accept(envelope.sender, envelope.sequence) else "replay"
