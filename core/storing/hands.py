"""Hands and tokens: what one assign gave to one pool has a number, and each job's token is made of that."""

from __future__ import annotations

from typing import Final

from callboard.core.records import Token

HAND_PLACES: Final = 4_096
"""Jobs that a hand can have. A token's `seq` may be more than Lua counts exactly: so stores keep hand and place."""


def token_of(epoch: int, hand: int, place: int = 0) -> Token:
    """That of a hand's job."""
    return Token(epoch, hand * HAND_PLACES + place)


def parts_of(token: Token) -> tuple[int, int, int]:
    """Epoch, hand and place."""
    return token.epoch, *divmod(token.seq, HAND_PLACES)
