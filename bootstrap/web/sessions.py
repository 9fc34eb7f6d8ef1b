"""Signed session cookies, which hold a user name and an expiry time.

Any dashboard with the same users file can verify them, so replicas can run side by side.
"""

from __future__ import annotations

import hashlib
import hmac
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

_CONTEXT: Final = b"callboard session\0"
_PARTS: Final = 4


class Session(NamedTuple):
    """A signed-in user's session.

    Attributes:
        name: The user's name.
        until_s: The expiry time, in epoch seconds.
        mark: A unique id.
    """

    name: str
    until_s: int
    mark: str


def key_of(name: str, hashed: str, secret: str) -> bytes:
    """Derive a user's signing key. It depends on the password, so changing that ends their sessions.

    Args:
        name: The user's name.
        hashed: The password hash, which the users file keeps secret.
        secret: The cluster key, if any. With it, the file alone is not enough to forge a session.
    """
    return hmac.digest(secret.encode(), _CONTEXT + f"{name} {hashed}".encode(), "sha256")


def sealed(session: Session, key: bytes) -> str:
    """Return the signed cookie value."""
    text = f"{session.name.encode().hex()}.{session.until_s}.{session.mark}"
    return f"{text}.{_mac(key, text)}"


def opened(cookie: str, keys: Callable[[str], Sequence[bytes]], now_s: float) -> Session | None:
    """Verify a cookie and return its session, or None if it is expired or invalid.

    Args:
        cookie: The untrusted value from the browser.
        keys: Returns a user's signing keys, or none for an unknown user.
        now_s: The time, in epoch seconds.
    """
    parts = cookie.split(".")
    try:
        name, until_s, mark = bytes.fromhex(parts[0]).decode(), int(parts[1]), parts[2]
    except (ValueError, IndexError):
        return None
    text = cookie.rpartition(".")[0]
    signed = len(parts) == _PARTS and any(
        hmac.compare_digest(_mac(key, text).encode(), parts[3].encode()) for key in keys(name))
    return Session(name, until_s, mark) if signed and until_s > now_s else None


def _mac(key: bytes, text: str) -> str:
    return hmac.new(key, text.encode(), hashlib.sha256).hexdigest()
