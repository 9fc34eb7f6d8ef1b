"""Detection of the log record for which a handler is writing to a stream.

A handler of our own would turn the app's `basicConfig` off. A wrapper would add a frame, which misleads handlers that
count frames to find the caller, as loguru's does. So this reads the argument of `logging`'s own `handle`.
"""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Final

from callboard.backends.interpreter import patches
from callboard.backends.interpreter.imported import imported

if TYPE_CHECKING:
    from logging import LogRecord

_FRAMES_MAX: Final = 25
"""The most frames between a handler and its write. This bounds the cost of a plain `print`."""


def current_record() -> LogRecord | None:
    """Return the record that the calling thread is handling, if any."""
    logging = imported("logging")
    if logging is None or patches.is_disabled("logging"):
        return None
    frame = inspect.currentframe()
    for _ in range(_FRAMES_MAX):
        if frame is None:
            break
        if frame.f_globals is logging.__dict__ and frame.f_code.co_name == "handle":
            record: LogRecord | None = frame.f_locals.get("record")
            return record
        frame = frame.f_back
    return None
