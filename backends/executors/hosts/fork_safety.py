"""The threads that make a fork unsafe, on Linux: its child would wait for them, or for their locks, forever."""

from __future__ import annotations

import ctypes
import os
import signal
import threading
from contextlib import suppress
from typing import Final

from callboard.backends.executors.hosts import linux
from callboard.backends.interpreter.process_state import running_loop
from callboard.backends.threads import POOL_TIMER, join_pool_connects

_FORK_SAFE: Final = frozenset({"jemalloc_bg_thd", POOL_TIMER})
"""Threads that a child does without. jemalloc, which pyarrow and polars contain, takes its locks around a fork."""


def unsafe_threads() -> list[str]:
    """Return the names of this process's other threads that a forked child may depend on."""
    join_pool_connects()
    names = _other_threads()
    if running_loop() is not None:  # as of Playwright's sync API, whose driver all children would share
        return [*names, "a running event loop"]
    # OpenBLAS ends its unnamed threads before a fork, and starts new ones on demand. Only a fork tells them from those
    # of OpenMP or onnxruntime. Named ones are not tried: the fork handlers of grpc can block.
    if threading.active_count() == 1 and set(names) == {linux.name_of(os.getpid())}:
        _run_fork_handlers()
        return _other_threads()
    return names


def _other_threads() -> list[str]:
    of_python = {thread.native_id: thread.name for thread in threading.enumerate() if thread.native_id}
    names = {**linux.thread_names(), **of_python}
    return [name for thread, name in names.items() if thread != os.getpid() and name not in _FORK_SAFE]


def _run_fork_handlers() -> None:
    """Fork a child that does nothing. C's own function runs the handlers of native libraries, and not the app's."""
    pid = ctypes.PyDLL(None).fork()
    if pid == 0:
        os._exit(0)
    if pid > 0:
        with suppress(ProcessLookupError, ChildProcessError):  # the app may ignore SIGCHLD
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
