"""New ids: sorted by the time they were made. Only those of one pack tell of each other (`core/storing/ids.py`)."""

from __future__ import annotations

import os
import time

from callboard.core.storing.ids import COUNTS

_RANDOM_BYTES = 10
_HEAD_BYTES = 8


def new_job_id() -> str:
    """32 hexadecimal digits: 12 of milliseconds since 1970, 20 random, the first of them never that of a pack."""
    digits = os.urandom(_RANDOM_BYTES).hex()
    while digits[0] == COUNTS:
        digits = os.urandom(_RANDOM_BYTES).hex()
    return _moment() + digits


def new_job_ids(count: int) -> list[str]:
    """So many ids of one moment, sorted: a database adds what is sorted at the end of its index, for half the work."""
    moment, step = _moment(), 2 * _RANDOM_BYTES
    ids: list[str] = []
    while len(ids) < count:
        digits = os.urandom(_RANDOM_BYTES * (count - len(ids))).hex()
        ids += [moment + digits[at : at + step] for at in range(0, len(digits), step) if digits[at] != COUNTS]
    return sorted(ids)


def new_pack_ids(count: int) -> list[str]:
    """The ids of the first jobs of so many packs, each with 60 random bits of its own; sorted as well."""
    moment = _moment()
    return sorted([f"{moment}{COUNTS}{os.urandom(_HEAD_BYTES).hex()[1:]}0000" for _ in range(count)])


def _moment() -> str:
    return (time.time_ns() // 1_000_000).to_bytes(6).hex()  # in half the time of a format
