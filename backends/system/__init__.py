"""Platform differences between Linux, macOS and Windows. Only this package checks the platform.

Each platform has the names that are listed here; type checkers see to that, as they are run for all three. `posix` has
what Linux and macOS share, and `common` what macOS and Windows share.
"""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING, Any, Final

if sys.platform == "linux":
    from callboard.backends.system import linux as _own
    from callboard.backends.system import posix as _family

    _features = _own
elif sys.platform == "darwin":
    from callboard.backends.system import common as _features
    from callboard.backends.system import macos as _own
    from callboard.backends.system import posix as _family
elif sys.platform == "win32":
    from callboard.backends.system import common as _features
    from callboard.backends.system import windows as _own

    _family = _own
else:
    raise ImportError(f"callboard runs on Linux, macOS and Windows; this is {sys.platform}")

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import ModuleType

LINUX: Final[bool] = sys.platform == "linux"
WINDOWS: Final[bool] = sys.platform == "win32"
NS: Final = 1_000_000_000


def known(module: ModuleType, *names: str) -> dict[str, Any]:
    """Return those of the named attributes that a standard module has on this platform."""
    return {name: getattr(module, name) for name in names if hasattr(module, name)}


def at_fork(**calls: Callable[[], Any]) -> None:
    """Call os.register_at_fork, on platforms that can fork."""
    for register in known(os, "register_at_fork").values():
        register(**calls)


def is_mounted_read_only(path: os.PathLike[str]) -> bool:
    """Return True if a file is on a read-only mount, on platforms that tell. Raises OSError."""
    found = known(os, "statvfs", "ST_RDONLY")
    return bool(found and found["statvfs"](path).f_flag & found["ST_RDONLY"])


# The machine ----------------------------------------------------------------------------------------------------------

boot_ns: Final = _own.boot_ns
"""Nanoseconds of a clock that all processes of this machine share, and that goes on while it is suspended."""
boot_id: Final = _own.boot_id
machine_memory: Final = _family.machine_memory
usable_cores: Final = _features.usable_cores

# Processes ------------------------------------------------------------------------------------------------------------

SOFT_SIGNAL: Final[int] = _own.SOFT_SIGNAL
"""Interrupts a worker process's main thread: its job has overrun, or blocks the event loop of others."""
OWN_GROUP: Final = _family.OWN_GROUP
"""Arguments of Popen: Ctrl-C in the terminal does not reach the new process."""
OWN_SESSION: Final = _family.OWN_SESSION
"""The same, and also detached from the terminal where the platform allows."""
WAIT_MAX_S: Final = 0.25 if WINDOWS else 1.0
"""The longest wait of the main thread on a lock, event or queue.

A signal that comes just before the wait, or goes to another thread, does not end it. On Windows, none does.
"""
process_space: Final = _features.process_space
is_container: Final = _features.is_container
process_start: Final = _own.process_start
process_usage: Final = _features.process_usage
reset_peak_memory: Final = _features.reset_peak_memory
used_bytes: Final = _own.used_bytes
proportional_bytes: Final = _features.proportional_bytes
block_allocations: Final = _features.block_allocations
limit_reservations: Final = _features.limit_reservations
allow_thread_stack: Final = _features.allow_thread_stack
unlimited_reservations: Final = _features.unlimited_reservations
limit_malloc_arenas: Final = _features.limit_malloc_arenas
trim_heap: Final = _features.trim_heap
children_usage: Final = _family.children_usage
may_have_children: Final = _family.may_have_children
signal_self: Final = _family.signal_self
outlast_console: Final = _family.outlast_console
fence: Final[Callable[[], object] | None] = _own.FENCE
"""A store-load memory fence for this thread; None if `global_barrier` covers all threads."""
global_barrier: Final = _features.global_barrier

# Users and files ------------------------------------------------------------------------------------------------------

user_id: Final = _family.user_id
user_name: Final = _family.user_name
peer_uid: Final = _own.peer_uid
locked_folder: Final = _family.locked_folder
true_path: Final = _features.true_path
FULL_SYNC: Final[bool] = _own.FULL_SYNC
"""True if fsync leaves data in the disk's cache, so that SQLite must request a full sync."""

# Descriptors ----------------------------------------------------------------------------------------------------------

DONT_WAIT: Final[int] = _family.DONT_WAIT
"""Flag of `recv`; 0: there is none, so ask `readable` before."""
WakeSignal: Final = _features.WakeSignal
new_memory: Final = _own.new_memory
map_memory: Final = _family.map_memory
raise_file_limit: Final = _family.raise_file_limit
never_block: Final = _family.never_block
send_parts: Final = _family.send_parts
readable: Final = _family.readable
waiting_for: Final = _family.waiting_for
input_until_end: Final = _own.input_until_end
is_console: Final = _family.is_console
show_colours: Final = _family.show_colours
reader_left: Final = _family.reader_left
