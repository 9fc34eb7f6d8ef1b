"""The subprocesses that a run or a step has started."""

from __future__ import annotations

import os
import signal
import weakref
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.stop_signal import has_sigterm
from callboard.backends.system import LINUX, process_start

if TYPE_CHECKING:
    from collections.abc import Collection
    from subprocess import Popen

all_started: Final[weakref.WeakSet[Popen[Any]]] = weakref.WeakSet()
"""Every subprocess of this process, for systems without /proc."""


class Programs:
    """A set of subprocesses. Takes no lock: signal handlers use it."""

    def __init__(self) -> None:
        self._started: dict[Popen[Any], bool] = {}  # True once its exit was awaited
        self._descendants: dict[Popen[Any], dict[int, int | None]] = {}  # their start times, by pid
        self._killed: set[Popen[Any]] = set()
        self._before_sigterm: list[Popen[Any]] | None = None  # set at the first start after it

    def add(self, process: Popen[Any]) -> None:
        """Add a new subprocess, and forget those that have exited."""
        if self._before_sigterm is None and has_sigterm():
            self._before_sigterm = list(self._started)
        for one in list(self._started):
            if one.returncode is not None and one not in self._descendants:
                self._started.pop(one, None)
        self._started[process] = False

    def mark_awaited(self, pid: int) -> None:
        """Record a wait for a subprocess's exit. So it is not one that is kept for later jobs."""
        self._started.update({one: True for one in list(self._started) if one.pid == pid})

    def find_descendants(self) -> None:
        """Remember their own children now: `subprocess.run` kills only the shell, and orphans them."""
        for one in list(self._started):
            if one.returncode is None:
                found = {pid: process_start(pid) for pid in programs_of(one.pid, os.getpid())}
                self._descendants.setdefault(one, {}).update(found)

    def kill(self, *, only_awaited: bool) -> None:
        """Kill them, with their descendants."""
        self.find_descendants()
        for one, is_awaited in list(self._started.items()):
            if is_awaited or not only_awaited:
                self._killed.add(one)
                with suppress(OSError):  # gone, or another user's: `are_dying` shows the latter
                    one.kill()
                for pid in self._live([one]) - {one.pid}:
                    with suppress(OSError):
                        os.kill(pid, signal.Signals["SIGKILL"])

    def _live(self, roots: Collection[Popen[Any]]) -> set[int]:
        found = {one.pid for one in roots if _is_alive(one)}
        for one in roots:
            found |= {
                pid
                for pid, started in list(self._descendants.get(one, {}).items())
                if started is not None and started >= 0 and process_start(pid) == started
            }
        return found

    @property
    def awaited_pids(self) -> set[int]:
        """The running subprocesses whose exit was awaited, and their known descendants."""
        return self._live([one for one, is_awaited in list(self._started.items()) if is_awaited])

    @property
    def exit_statuses(self) -> list[int]:
        """The statuses of those that have exited since the last one was started."""
        return [one.returncode for one in list(self._started) if one.returncode is not None]

    @property
    def statuses_before_sigterm(self) -> list[int | None]:
        """The statuses of the last ones that were started before SIGTERM; None for one that may still run."""
        started = list(self._started) if self._before_sigterm is None else self._before_sigterm
        return [one.returncode for one in started]

    @property
    def any_running(self) -> bool:
        """True while one of them runs."""
        return bool(self._live(list(self._started)))

    @property
    def are_dying(self) -> bool:
        """True while one that was killed still runs."""
        return bool(self._live(list(self._killed)))

    @property
    def left(self) -> list[int]:
        """The pids of those that run, and were neither awaited nor killed."""
        return sorted(
            self._live(
                [one for one, is_awaited in list(self._started.items()) if not is_awaited and one not in self._killed]
            )
        )


def _is_alive(process: Popen[Any]) -> bool:
    """Return True if it runs. `poll` would take the exit status from asyncio, so it is the last resort."""
    if process.returncode is not None:
        return False
    started = process_start(process.pid)
    return process.poll() is None if started is None else started >= 0


def programs_of(pid: int, ancestor: int) -> set[int]:
    """Return a process's running descendants, also orphans of its session that `ancestor` has adopted. Linux only."""
    if not LINUX:
        return set()
    from callboard.backends.executors.hosts.linux import descendants, processes  # noqa: PLC0415 - Linux only

    table = processes(ancestor)
    return descendants([pid], table) - {one.pid for one in table if one.dead}


def own_programs() -> set[int]:
    """Return the running programs of this worker process, whoever started them."""
    if LINUX:
        return programs_of(os.getpid(), os.getppid())
    return {one.pid for one in list(all_started) if _is_alive(one)}
