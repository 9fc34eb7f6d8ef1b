"""Shared keys in settings, and those that seal jobs' data; the sealing itself is in backends/store/encrypted.py."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Sequence

PLAIN: Final = "plain"
"""The word behind the keys that lets through what is not sealed, while the jobs of before are worked off."""


class PayloadKeys:
    """None, one, or two keys while they are changed. Never shown.

    Attributes:
        plain: what is not sealed is taken, too.
        seals: what is written is sealed; not before everybody can open it.
    """

    __slots__ = ("plain", "seals", "secrets")

    def __init__(self, texts: Sequence[str] = (), *, plain: bool = False, seals: bool = True) -> None:
        """The first seals, each opens.

        Raises:
            InvalidArgument: Raised when one is under 32 characters, or there are more than two; shows none of them.
        """
        if plain and not texts:
            raise InvalidArgument(f"{PLAIN!r} stands beside a payload key: {PLAIN},KEY or KEY,{PLAIN}")
        self.secrets = tuple(key_bytes(texts, "payload"))
        self.plain = plain
        self.seals = seals

    @classmethod
    def of(cls, text: str) -> PayloadKeys:
        """From a setting: nothing, KEY, NEW,OLD, or either with `plain` first or last. Raises InvalidArgument."""
        parts = [part.strip() for part in text.split(",")] if text else []
        if parts[:1] == [PLAIN]:
            return cls(parts[1:], plain=True, seals=False)
        plain = parts[-1:] == [PLAIN]
        return cls(parts[:-1] if plain else parts, plain=plain)

    def __bool__(self) -> bool:
        """There is a key, so what is sealed can be opened."""
        return bool(self.secrets)

    def __repr__(self) -> str:
        """How many; never which."""
        return f"<{len(self.secrets)} payload key(s)>"


KEY_CHARS_MIN: Final = 32
KEYS_MAX: Final = 2


def key_bytes(texts: Sequence[str], what: str) -> list[bytes]:
    """None, one, or two keys while they are changed; `what` names their kind.

    Raises:
        InvalidArgument: Raised when one is under 32 characters, or there are more than two; shows none of them.
    """
    if len(texts) > KEYS_MAX:
        raise InvalidArgument(f"there are {len(texts)} {what} keys; two at most: the new one, then the old one")
    if any(len(text) < KEY_CHARS_MIN or not text.isprintable() for text in texts):
        raise InvalidArgument(f"a {what} key has at least {KEY_CHARS_MIN} printable characters; make one with "
                              "`python -c 'import secrets; print(secrets.token_hex(32))'`")
    return [text.encode() for text in texts]
