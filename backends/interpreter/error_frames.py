"""Release of the memory that an exception keeps through its traceback."""

from __future__ import annotations

import traceback
from contextlib import suppress
from typing import cast


def release_frames(error: BaseException) -> None:
    """Delete the variables of the ended calls behind an exception, its causes and its group. Tracebacks still print."""
    seen: set[int] = set()
    pending: list[BaseException | None] = [error]
    while pending:
        one = pending.pop()
        if one is None or id(one) in seen:
            continue
        seen.add(id(one))
        pending += [one.__cause__, one.__context__]
        for frame, _ in traceback.walk_tb(one.__traceback__):
            with suppress(RuntimeError):  # it still runs, or is suspended, like a client's reader that passed it on
                frame.clear()
        if isinstance(one, BaseExceptionGroup):
            pending += cast("BaseExceptionGroup[BaseException]", one).exceptions
