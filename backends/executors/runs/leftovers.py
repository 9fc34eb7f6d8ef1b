"""The work that a stop leaves in a worker process, which decides whether that is retired.

`docs/internals/workers.md` has the reasons.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.runs.programs import Programs, own_programs

if TYPE_CHECKING:
    from collections.abc import Callable

_PROGRAM: Final = "a program that ran when it was stopped"


class Leftovers:
    """The work that one run has started, and the effects of its stops.

    Attributes:
        shares_process: True if other jobs may be using the programs of this process.
        helpers: As `Attempt.helpers`, for the whole run.
        stopped_programs: Those of its stopped steps, and its own once it is stopped.
        tasks: The asyncio tasks that its stopped steps have left.
        abandoned: The batched calls that it has left, by description. Each function tells whether one still runs.
        reason: Why the process must be retired, whatever ends meanwhile.
        is_broken: True if something that the process keeps may be unusable, so that no retry should run here.
    """

    def __init__(self, executor: str = "") -> None:
        """Start empty. `executor` is empty outside a worker process."""
        self._executor = executor
        self.shares_process = executor in ("thread", "asyncio")
        self.programs = Programs()
        self.helpers: dict[object, int | None] = {}
        self.stopped_programs: set[Programs] = set()
        self.tasks: list[Any] = []
        self.abandoned: dict[str, Callable[[], bool]] = {}
        self.reason = ""
        self.is_broken = False

    def record_stop(self, programs: Programs, *, is_timeout: bool) -> None:
        """Record the stop of the run or step that has started these programs."""
        programs.find_descendants()
        self.stopped_programs.add(programs)
        if self._executor != "process":
            return
        # A timeout may strike between a request to any program and its reply, which the next caller would then get.
        running = own_programs() if is_timeout else set(programs.left)
        if running:
            self.reason = _PROGRAM
            self.is_broken |= bool(running - self.programs.awaited_pids - programs.awaited_pids)

    def record_killed_connection(self) -> None:
        """Record that a statement could be cancelled only with its connection."""
        self.reason, self.is_broken = "a database connection that was killed to stop it", bool(self._executor)

    def describe(self) -> str:
        """Return why the process must be retired after this run, or an empty string."""
        if self.reason:
            return self.reason
        for what, is_running in list(self.abandoned.items()):
            if is_running():
                return what
        if any(one.left for one in list(self.stopped_programs)):
            return _PROGRAM
        return "a task of a stopped step" if any(not task.done() for task in self.tasks) else ""


def left_running(who: str, pids: list[int], tasks: int = 0) -> str:
    """Return the warning about work that a stop has neither killed nor awaited."""
    what = f"a program (pid {pids[0]})" if pids else f"{tasks} asyncio task{'s' if tasks > 1 else ''}"
    return (
        f"{who} was stopped, and has left {what} running, which may take effect after its retry or fallback: end "
        "such work in a `finally` block, or start it in an on_child_start hook if later jobs use it"
    )
