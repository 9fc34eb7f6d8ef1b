"""The application of the nodes whose start and size are measured: two jobs."""

from __future__ import annotations

import time

import callboard


@callboard.job
def noop() -> None:
    """Do nothing."""


@callboard.job
def note_start(path: str) -> None:
    """Write the time of the monotonic clock into a file."""
    now_s = time.monotonic()
    with open(path, "w", encoding="ascii") as file:  # noqa: PTH123 - importing pathlib would count in the start
        print(now_s, file=file)
