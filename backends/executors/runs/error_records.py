"""Exceptions of user code as error records and one-line summaries."""

from __future__ import annotations

import subprocess
import traceback
from typing import Final

from callboard.core.error_record import error_record
from callboard.core.execution.error_groups import parts_of
from callboard.core.records import ErrorRecord
from callboard.core.text.terminal import last_drawn, plain_line

_PACKAGE: Final = __file__.rpartition("/backends/")[0]
_OURS: Final = tuple(
    f"{_PACKAGE}/{path}"
    for path in (
        "backends/executors/",
        "backends/durable/",
        "backends/batching/",
        "core/execution/batching.py",
        "decorators/batching.py",
        "backends/interpreter/",
        "core/definitions/definition.py",
        "core/definitions/instance_options.py",
        "testing/",
        "celery_broker/",
        "django/task_jobs.py",
    )
)
"""Files whose frames only lead to a job's own code."""
_CHAIN_MAX: Final = 50
MESSAGE_MAX: Final = 1_000
"""The maximum characters of a job's error message when an explanation is appended."""
_STDERR_MAX: Final = 1_200
"""The characters that an error keeps of a program's captured stderr."""
_OUT_OF_MEMORY: Final = ErrorRecord("MemoryError", "the job reached its worker process's memory limit")
traceback_notes: Final[list[str]] = []
"""Lines about this process that may explain any job's error. They are added to each traceback."""


def describe(error: BaseException) -> ErrorRecord:
    """Convert an exception to an error record, even if its own methods raise."""
    try:
        if isinstance(error, MemoryError):
            traceback.clear_frames(error.__traceback__)  # the frames usually hold what filled the memory
        message, trace = _message(error), _traceback(error)
        if lines := _captured_stderr(error):
            message = f"{message[:MESSAGE_MAX]} Its stderr ends: {lines[-1]}"
            trace += "\n".join(["The end of the program's stderr:", *lines, ""])
        elif is_debugger_exit(error):
            message = "breakpoint() needs a terminal, and a node's jobs have none: debug with `callboard run --pdb`"
        return error_record(type(error).__name__, message, trace + "".join(traceback_notes))
    except MemoryError:
        return _OUT_OF_MEMORY


def is_debugger_exit(error: BaseException) -> bool:
    """Return True if pdb was quit. Since Python 3.14 it calls `sys.exit` for that."""
    if not isinstance(error, SystemExit):
        return type(error).__name__ == "BdbQuit"
    return any(
        frame.name == "do_quit" and frame.filename.endswith("pdb.py")
        for frame in traceback.extract_tb(error.__traceback__, -1)
    )


def _captured_stderr(error: BaseException | None) -> list[str]:
    """Return the last lines of a failed program behind an error. Python's own message leaves them out."""
    for _ in range(_CHAIN_MAX):
        if error is None or isinstance(error, subprocess.SubprocessError):
            break
        error = error.__cause__
    stderr: object = getattr(error, "stderr", None)
    if not isinstance(stderr, str | bytes):
        return []
    end = stderr[-_STDERR_MAX:]
    data = end.encode(errors="replace") if isinstance(end, str) else end
    return [plain_line(last_drawn(line)) for line in data.split(b"\n") if line.strip()]


def in_a_line(error: BaseException) -> str:
    """Summarise an exception for an event, even if its own methods raise."""
    return f"{type(error).__name__}: {_message(error)}"[:500]


def _message(error: BaseException) -> str:
    try:
        if isinstance(error, BaseExceptionGroup):  # its own message only counts its exceptions
            return f"{error}: " + "; ".join(in_a_line(part) for part in parts_of(error))
        return str(error)
    except MemoryError:
        raise
    except BaseException as failure:  # noqa: BLE001 - a __str__ of user code may raise anything
        return f"<its __str__ raised {type(failure).__name__}>"


def _traceback(error: BaseException) -> str:
    try:
        shown = traceback.TracebackException(type(error), error, error.__traceback__)
        _leave_ours_out(shown)
        return "".join(shown.format())
    except MemoryError:
        raise
    except BaseException as failure:  # noqa: BLE001 - as in _message
        return f"<the traceback can't be shown: {type(failure).__name__}>"


def _leave_ours_out(shown: traceback.TracebackException) -> None:
    """Remove the executor's own frames from a traceback and its causes."""
    part: traceback.TracebackException | None = shown
    for _ in range(_CHAIN_MAX):
        if part is None:
            return
        theirs = [frame for frame in part.stack if not frame.filename.startswith(_OURS)]
        part.stack = traceback.StackSummary.from_list(theirs)
        part = part.__cause__ or part.__context__
