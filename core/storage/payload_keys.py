"""Parsing of shared keys and payload keys in settings. Encryption itself is in `backends/store/encrypted.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from callboard.core.codec import SEALED
from callboard.core.errors import InvalidArgument
from callboard.core.text.typed import REFERENCE, is_quoted

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import NewJob


PLAIN: Final = "plain"
"""The word in a list of keys that allows plaintext, while older jobs are still being processed."""
KEY_ID_BYTES: Final = 4
"""The length of the key id that follows `SEALED`."""
UNSEALED: Final = "~kunsealed"
"""The fingerprint of nodes that accept plaintext. No job name starts like one, and all have a digest's length."""
WITHHELD: Final = SEALED + bytes(KEY_ID_BYTES)
"""The replacement for plaintext arguments on a node that accepts only encrypted ones. Such a job must not run."""


SEALED_EVENTS: Final = "events"
"""The purpose label with which a node's events are encrypted, together with its boot id."""


class PayloadKeys:
    """No payload key, one, or two during a rotation. They are never displayed.

    Attributes:
        plain: Plaintext is accepted too.
        seals: Writes are encrypted. This stays off until all processes can decrypt.
    """

    __slots__ = ("plain", "seals", "secrets")

    def __init__(self, texts: Sequence[str] = (), *, plain: bool = False, seals: bool = True) -> None:
        """Validate the keys. The first one encrypts, and each can decrypt.

        Raises:
            InvalidArgument: A key has under 32 characters, or there are more than two. The message shows no key.
        """
        if plain and not texts:
            raise InvalidArgument(f"{PLAIN!r} stands beside a payload key: {PLAIN},KEY or KEY,{PLAIN}")
        self.secrets = tuple(key_bytes(texts, "payload"))
        self.plain = plain
        self.seals = seals

    @classmethod
    def of(cls, text: str) -> PayloadKeys:
        """Parse a setting: empty, `KEY`, `NEW,OLD`, or either with `plain` first or last. Raises InvalidArgument."""
        parts = [part.strip() for part in text.split(",")] if text else []
        if parts[:1] == [PLAIN]:
            return cls(parts[1:], plain=True, seals=False)
        plain = parts[-1:] == [PLAIN]
        return cls(parts[:-1] if plain else parts, plain=plain)

    def __bool__(self) -> bool:
        """Return True if there is a key."""
        return bool(self.secrets)

    def __repr__(self) -> str:
        """Show only the number of keys."""
        return f"<{len(self.secrets)} payload key(s)>"


KEY_CHARS_MIN: Final = 32
KEYS_MAX: Final = 2


def key_bytes(texts: Sequence[str], what: str) -> list[bytes]:
    """Validate and encode up to two keys. `what` names their kind in error messages.

    Raises:
        InvalidArgument: A key has under 32 characters, there are more than two, or they are in quotes or are
            references to variables. The message shows no key.
    """
    # Beside a proper key, such a one is accepted as it stands, so that what it has sealed or signed stays valid.
    if texts and (is_quoted(",".join(texts)) or all(map(is_quoted, texts))):
        raise InvalidArgument(
            f"the {what} key is in quotes, which would count as a part of it (a shell removes them, `docker run "
            '--env-file` does not): remove them; if it has been in use with them, set "KEY",KEY everywhere, and '
            'then KEY,"KEY"'
        )
    if texts and all(map(REFERENCE.fullmatch, texts)):
        raise InvalidArgument(
            f"the {what} key is a reference such as ${{NAME}} that nothing has expanded: supply the key itself; if "
            "the reference has been in use as the key, set OLD,NEW everywhere, and then NEW,OLD"
        )
    if len(texts) > KEYS_MAX:
        raise InvalidArgument(f"there are {len(texts)} {what} keys; two at most: the new one, then the old one")
    if any(len(text) < KEY_CHARS_MIN or not text.isprintable() for text in texts):
        raise InvalidArgument(
            f"a {what} key has at least {KEY_CHARS_MIN} printable characters; make one with "
            "`python -c 'import secrets; print(secrets.token_hex(32))'`"
        )
    return [text.encode() for text in texts]


# Fingerprints of payload keys, by which nodes identify a job's key without revealing it. A session registers the
# fingerprints of its node's keys along with its job names (`core/leader/unroutable.py`). A node that can't decrypt a
# job sees a body that starts with `SEALED`. It then has the store hold the job for nodes with the right fingerprint.


class KeyFingerprints(Protocol):
    """The encryption interface of a process with a payload key.

    Attributes:
        opens: The fingerprints of the keys with which it can decrypt.
        seals: The fingerprint of the key with which it encrypts; empty while it only decrypts.
    """

    opens: tuple[str, ...]
    seals: str

    def seal(self, data: bytes, what: str, owner: str) -> bytes:
        """Encrypt data, bound to a purpose and an owner."""
        ...

    def open(self, data: bytes, what: str, owner: str) -> bytes:
        """Decrypt data with the same purpose and owner. Raises CodecError."""
        ...

    def seal_body(self, job: NewJob, what: str, owner: str) -> bytes:
        """Encrypt a job's arguments, bound also to its name. The same input always gives the same ciphertext."""
        ...

    def open_body(self, data: bytes, name: str, what: str, owner: str) -> bytes:
        """Decrypt arguments, and check that they belong to a job of this name. Raises CodecError."""
        ...

    def digests(self, data: bytes) -> list[bytes]:
        """Return the data's lookup digest for each of `opens`. The one used for new writes comes first."""
        ...


def sealing_of(store: object) -> KeyFingerprints | None:
    """Return the encryption interface of a store that was opened with a payload key, or None."""
    found: KeyFingerprints | None = getattr(store, "sealing", None)
    return found


def mark(key_id: bytes) -> str:
    """Return a key's fingerprint."""
    return f"~k{key_id.hex()}"


def is_mark(name: str) -> bool:
    """Return True if a name that a session registers has the format of a fingerprint."""
    return name.startswith("~k") and len(name) == len(UNSEALED)


def needed(body: bytes) -> str:
    """Return the fingerprint that a node needs for a body that starts with `SEALED`."""
    return UNSEALED if body == WITHHELD else mark(body[len(SEALED) : len(SEALED) + KEY_ID_BYTES])


def marks_of(store: object) -> tuple[str, ...]:
    """Return the fingerprints of a node with this store. Without a payload key, that is only `UNSEALED`."""
    found: tuple[str, ...] = getattr(store, "opens", (UNSEALED,))
    return found
