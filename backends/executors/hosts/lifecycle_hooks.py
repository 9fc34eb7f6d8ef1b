"""The app's hooks at the start and the end of its processes."""

from __future__ import annotations

import atexit
import errno
import faulthandler
import sys
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.runs.job_runner import in_a_line
from callboard.core.definitions.hooks import hooks, name_of_hook

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.executors.runs.job_hooks import Wait

TAIL_LINES: Final = 15
SLOT_VARIABLE: Final = "CALLBOARD_SLOT"


class HookFailed(Exception):
    """Raised when a hook raised at the start: the cause is what it raised."""

    def __init__(self, kind: str, function: Callable[..., Any], cause: BaseException) -> None:
        """Name the hook, and what it raised."""
        self.hook = name_of_hook(function)
        super().__init__(f"the {kind} hook {self.hook} raised {in_a_line(cause)}")


def why_not_imported(kind: str, text: str, trace: str) -> str:
    """Format the error of a process that could not import the app, or run its on_node_start hooks."""
    tail = "\n".join(trace.strip().splitlines()[-TAIL_LINES:])
    return f"{text}\n{tail}" if kind == HookFailed.__name__ else f"{kind}: {text}\n{tail}"


def start_node(wait: Wait, *, is_first: bool = True) -> list[str]:
    """Call the on_node_start hooks, and return warnings about them. Raises HookFailed."""
    warnings: list[str] = []
    for function, once in hooks.node_start:
        if once and not is_first:
            continue
        try:
            _call("on_node_start", function, wait)
        except HookFailed as error:
            # A hook that starts a server leaves a thread, so it is repeated, and finds its first run on the port.
            if is_first or not (isinstance(error.__cause__, OSError) and error.__cause__.errno == errno.EADDRINUSE):
                raise
            warnings.append(f"{error} in a spawned worker process, whose jobs lack what the rest of that hook sets up: "
                            "start servers in a separate hook, with @callboard.on_node_start(once=True)")
    return warnings


def start_child(wait: Wait, limit_s: float | None) -> None:
    """Call the on_child_start hooks. Raises HookFailed. If they outlast the limit, print their stack."""
    if not hooks.child_start:
        return
    if limit_s is not None:
        faulthandler.dump_traceback_later(max(limit_s, 0.001))
    try:
        for function in hooks.child_start:
            _call("on_child_start", function, wait)
    finally:
        faulthandler.cancel_dump_traceback_later()


def stop_child(wait: Wait, failed: Callable[[HookFailed], None]) -> None:
    """Run the stop hooks, jobs' exit handlers and the logging shutdown, even if a hook raises."""
    for function in hooks.child_stop:
        try:
            _call("on_child_stop", function, wait)
        except HookFailed as error:
            failed(error)
    atexit._run_exitfuncs()  # noqa: SLF001  # pyright: ignore[reportPrivateUsage]  # as multiprocessing does it
    logging = sys.modules.get("logging")
    if logging is not None:
        logging.shutdown()


def forget_exit_handlers() -> None:
    """Clear inherited exit handlers in a forked process. Those from the app's import belong to the fork server."""
    atexit._clear()  # noqa: SLF001  # pyright: ignore[reportPrivateUsage]  # as multiprocessing does it


def flush_logs() -> None:
    """Flush log handlers before forking, or every worker process would write their buffered records."""
    logging = sys.modules.get("logging")
    if logging is None:
        return
    loggers = [logging.root, *logging.root.manager.loggerDict.values()]
    for handler in {handler for logger in loggers for handler in getattr(logger, "handlers", ())}:
        handler.flush()


def _call(kind: str, function: Callable[[], Any], wait: Wait) -> None:
    try:
        returned = function()
        if hasattr(returned, "__await__"):
            wait(returned)
    except BaseException as error:
        raise HookFailed(kind, function, error) from error
