"""Time-ordered job ids. Only those within one job batch can be derived from each other (`core/storage/ids.py`)."""

from __future__ import annotations

import os
import time

from callboard.core.storage.ids import COUNTS

_RANDOM_BYTES = 10
_HEAD_BYTES = 8


def new_job_id() -> str:
    """Return 32 hex digits: 12 of milliseconds since 1970, then 20 random ones not starting with the batch marker."""
    digits = os.urandom(_RANDOM_BYTES).hex()
    while digits[0] == COUNTS:
        digits = os.urandom(_RANDOM_BYTES).hex()
    return _moment() + digits


def new_job_ids(count: int) -> list[str]:
    """Return `count` ids with one timestamp, sorted: appending to an index halves the database's work."""
    moment, step = _moment(), 2 * _RANDOM_BYTES
    ids: list[str] = []
    while len(ids) < count:
        digits = os.urandom(_RANDOM_BYTES * (count - len(ids))).hex()
        ids += [moment + digits[at : at + step] for at in range(0, len(digits), step) if digits[at] != COUNTS]
    return sorted(ids)


def new_pack_ids(count: int) -> list[str]:
    """Return the sorted first ids of `count` job batches, each with its own 60 random bits."""
    moment = _moment()
    return sorted([f"{moment}{COUNTS}{os.urandom(_HEAD_BYTES).hex()[1:]}0000" for _ in range(count)])


def _moment() -> str:
    return (time.time_ns() // 1_000_000).to_bytes(6).hex()  # twice as fast as a format string
