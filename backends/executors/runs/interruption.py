"""Runs that fail after SIGTERM. Heroku and systemd send it to the programs of jobs too, which die of it."""

from __future__ import annotations

import signal
import subprocess
import time
from concurrent.futures import BrokenExecutor
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.backends.system import children_usage, may_have_children
from callboard.core.execution.error_groups import causes_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

_TERMINATED: Final = frozenset({-signal.SIGTERM, 128 + signal.SIGTERM})
"""The exit statuses of a program that SIGTERM has ended, and of a shell that ran one."""
_TERMINATED_WAIT_S: Final = 1.0
_FAILED_WAIT_S: Final = 0.05
"""Short, as programs often fail by themselves. But some, like ffmpeg, handle SIGTERM and exit as after an error."""
_POLL_S: Final = 0.01
_DISCONNECTS: Final = frozenset(
    {"ConnectionError", "EOFError", "InterruptedError", "InterfaceError", "OperationalError"}
)
"""Errors of a broken connection or system call. By name, since clients and drivers have their own classes."""


class SeenPrograms(NamedTuple):
    """What a failed run knows of the programs that SIGTERM may have ended.

    Attributes:
        usage_before: `children_usage` at the start of the run.
        shares_process: True if other jobs run in its process, so that a child of that may be theirs.
        before_sigterm: As `Programs.statuses_before_sigterm`, of the programs that it has started with `subprocess`.
        exit_statuses: As `Programs.exit_statuses`.
    """

    usage_before: object
    shares_process: bool = False
    before_sigterm: Sequence[int | None] = ()
    exit_statuses: Sequence[int] = ()

    @property
    def has_collected_child(self) -> bool:
        """True if its process has seen a child end since the run began."""
        return children_usage() != self.usage_before

    def wait_s(self, error: BaseException) -> float:
        """Return `sigterm_wait_s`. A child whose exit status is unknown may have failed."""
        is_unknown = not self.exit_statuses and self.has_collected_child
        return max(sigterm_wait_s(error, self.exit_statuses), _FAILED_WAIT_S if is_unknown else 0.0)


def may_be_of_sigterm(error: BaseException, programs: SeenPrograms, *, is_verdict: bool) -> bool:
    """Return True if a SIGTERM to all processes can have caused an error that came after it.

    Args:
        error: The error of the job or step.
        programs: What the run knows of programs.
        is_verdict: The error says itself what is to happen next, as a permanent one does. It then stands unless one of
            the run's own programs has died.
    """
    has_collected_child = programs.has_collected_child
    wait_s = sigterm_wait_s(error, programs.exit_statuses)
    if programs.before_sigterm or programs.exit_statuses:
        has_died = wait_s == _TERMINATED_WAIT_S or any(status != 0 for status in programs.before_sigterm)
    else:  # `os.system` and `multiprocessing` show no exit status
        has_died = wait_s > 0 or (has_collected_child and not programs.shares_process)
    if has_died or is_verdict:
        return has_died
    # The job may use a program that it has not started, such as a hook's browser, or a proxy beside its node.
    return has_collected_child or may_have_children() or _is_disconnect(error)


def _is_disconnect(error: BaseException) -> bool:
    causes = causes_of(error, implicit=True).values()
    return any(kind.__name__ in _DISCONNECTS for one in causes for kind in type(one).__mro__)


def sigterm_wait_s(error: BaseException, exit_statuses: Iterable[int] = ()) -> float:
    """Return how long a failure waits for SIGTERM, which may reach a program first; 0 if no program has failed."""
    causes = causes_of(error, implicit=True).values()
    statuses = [*exit_statuses, *(one.returncode for one in causes if isinstance(one, subprocess.CalledProcessError))]
    if any(status in _TERMINATED for status in statuses) or any(isinstance(one, BrokenExecutor) for one in causes):
        return _TERMINATED_WAIT_S
    return _FAILED_WAIT_S if any(statuses) else 0.0


def wait_until(is_done: Callable[[], bool], timeout_s: float) -> bool:
    """Wait for a flag, and return it. This polls, since the signal handler that sets it can take no lock."""
    deadline_s = time.monotonic() + timeout_s
    while not is_done() and time.monotonic() < deadline_s:
        time.sleep(_POLL_S)
    return is_done()


async def wait_until_async(is_done: Callable[[], bool], timeout_s: float) -> None:
    """Wait as `wait_until` does, without blocking the event loop."""
    import asyncio  # noqa: PLC0415 - async jobs only

    deadline_s = time.monotonic() + timeout_s
    while not is_done() and time.monotonic() < deadline_s:  # noqa: ASYNC110 - see `wait_until`
        await asyncio.sleep(_POLL_S)
