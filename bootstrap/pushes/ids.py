"""Ids of jobs: sorted by the time they were made, and not to be guessed."""

from __future__ import annotations

import os
import time

_RANDOM_BYTES = 10


def new_job_id() -> str:
    """32 hexadecimal digits: 12 of milliseconds since 1970, 20 random (80 bits)."""
    return f"{time.time_ns() // 1_000_000:012x}{os.urandom(_RANDOM_BYTES).hex()}"


def new_job_ids(count: int) -> list[str]:
    """So many ids of one moment, sorted: a database adds what is sorted at the end of its index, for half the work."""
    head = f"{time.time_ns() // 1_000_000:012x}"
    digits = os.urandom(_RANDOM_BYTES * count).hex()
    return sorted([head + digits[at : at + 2 * _RANDOM_BYTES] for at in range(0, len(digits), 2 * _RANDOM_BYTES)])
