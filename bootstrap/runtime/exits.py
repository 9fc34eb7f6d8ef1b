"""A fast process exit that skips the interpreter's teardown."""

from __future__ import annotations

import atexit
import os
import sys
from typing import NoReturn


def end_process(code: int) -> NoReturn:
    """Exit as sys.exit does, joining threads and running atexit handlers, but without freeing each object.

    The kernel frees the memory at once. Python's own teardown took an eighth of a short command's time. Call this last
    in a program's main function.
    """
    atexit.register(_leave, code)
    sys.exit(code)


def _leave(code: int) -> NoReturn:
    """Run the other atexit handlers, then exit. This one was registered last, so it runs first."""
    atexit.unregister(_leave)
    atexit._run_exitfuncs()  # noqa: SLF001  # pyright: ignore[reportPrivateUsage] - it has no public name
    for stream in (sys.stdout, sys.stderr):
        if stream is not None:
            stream.flush()
    os._exit(code)
