"""Parsing of shared keys and payload keys in settings. Encryption itself is in `backends/store/encrypted.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Sequence

PLAIN: Final = "plain"
"""The word in a list of keys that allows plaintext, while older jobs are still being processed."""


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
        InvalidArgument: A key has under 32 characters, or there are more than two. The message shows no key.
    """
    if len(texts) > KEYS_MAX:
        raise InvalidArgument(f"there are {len(texts)} {what} keys; two at most: the new one, then the old one")
    if any(len(text) < KEY_CHARS_MIN or not text.isprintable() for text in texts):
        raise InvalidArgument(f"a {what} key has at least {KEY_CHARS_MIN} printable characters; make one with "
                              "`python -c 'import secrets; print(secrets.token_hex(32))'`")
    return [text.encode() for text in texts]
