"""Shared helpers: `require` for what a machine may lack, `eventually` for what happens in another process."""

from __future__ import annotations

import os
import re
import signal
import time
import traceback
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from callboard.backends.executors.hosts.linux import processes
from callboard.core.records import Tick
from callboard.core.scheduling.cron_ticks import fire_ticks

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, NewJob


ROOT = Path(__file__).resolve().parent.parent
_POLL_S = 0.01
_REST, _REST_S = 8, 0.25  # times what an answer took, at most: what is asked shall not be slowed by the asking
_STOP_S = 30.0
_EXCLUSIVE = re.compile(r"^lock:.* POSIX +ADVISORY +WRITE ", re.MULTILINE)


class Topic(str):
    """A notification topic that shows whether it is still referenced."""

    __slots__ = ("__weakref__",)


def in_ci() -> bool:
    """Return whether this is CI, where everything that a test needs must be there."""
    return os.environ.get("CI") == "true"


def require(condition: object, reason: str) -> None:
    """Go on if the machine has what the test needs; else skip with the reason, or fail with it under CI=true."""
    if condition:
        return
    if in_ci():
        pytest.fail(f"missing in CI: {reason}", pytrace=False)
    pytest.skip(reason)


def hours_from(begin_h: int, end_h: int) -> str:
    """Opening hours in UTC, from and to so many hours from now."""
    now = time.gmtime()
    return "-".join(f"{(now.tm_hour + hours) % 24:02}:{now.tm_min:02}" for hours in (begin_h, end_h))


def eventually[T](predicate: Callable[[], T], deadline_s: float, what: str) -> T:
    """Call predicate until it returns something true, and return that.

    The one place that polls: for what no event of this process tells, such as another process's death or row. Within
    a process, wait for the event itself (`threading.Event.wait`, `queue.get` with a timeout).

    Raises:
        AssertionError: Raised when it is still false after deadline_s; names `what` and the last value.
    """
    deadline = time.monotonic() + deadline_s
    while True:
        asked = time.monotonic()
        value = predicate()
        if value:
            return value
        now = time.monotonic()
        if now >= deadline:
            raise AssertionError(f"not within {deadline_s} s: {what} (last: {value!r})")
        time.sleep(max(_POLL_S, min(_REST * (now - asked), _REST_S)))


def fire_tick(
    store: JobStore, epoch: Epoch, schedule: str, last_tick_ms: int, tick_ms: int, jobs: Iterable[NewJob]
) -> bool:
    """One tick alone."""
    return bool(fire_ticks(store, epoch, [Tick(schedule, last_tick_ms, tick_ms, tuple(jobs))])[0])


def in_child(operation: Callable[[], object]) -> None:
    """Run act in a forked child, which has 30 s; its failure is the test's."""
    pid = os.fork()
    if pid == 0:  # nothing of pytest may run in the child
        signal.alarm(30)
        status = 1
        try:
            operation()
            status = 0
        except BaseException:  # noqa: BLE001 - the child ends here
            traceback.print_exc()
        finally:
            os._exit(status)
    assert os.waitpid(pid, 0)[1] == 0, "the child failed; its traceback is above"


def state_of(pid: int) -> str:
    """One letter of /proc for a process or a thread: R, S, T, Z; empty where it is gone."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return ""


def family(pid: int) -> list[int]:
    """A process and its descendants, by parents."""
    below = processes(pid)
    members = [pid]
    for member in members:  # grows as it goes
        members += [process.pid for process in below if process.parent == member]
    return members


def stands_still(pid: int) -> bool:
    """Return whether all threads of a process have stopped after SIGSTOP; on a busy machine some lag."""
    return all(state_of(int(thread.name)) in {"", "T"} for thread in Path(f"/proc/{pid}/task").glob("*"))


def locks_others_out(pid: int) -> bool:
    """Return whether a process that stands still holds an exclusive lock on bytes of a file, as SQLite takes them.

    SQLite can't be asked: a reader has such a lock for an instant too, and whoever meets that one waits for 10 s,
    whatever its timeout is. Nor can the file: who closes it loses the locks of its own connections.
    """
    return any(_EXCLUSIVE.search(file.read_text()) for file in Path(f"/proc/{pid}/fdinfo").iterdir())


def stop_outside_locks(pid: int) -> None:
    """SIGSTOP a process, at an instant when it keeps nobody out of a SQLite file."""

    def stopped() -> bool:
        os.kill(pid, signal.SIGSTOP)
        eventually(lambda: stands_still(pid), _STOP_S, f"{pid} has stopped")
        if not locks_others_out(pid):
            return True
        os.kill(pid, signal.SIGCONT)
        return False

    eventually(stopped, _STOP_S, f"{pid} holds no lock")
