"""Only the failure of a program waits for SIGTERM."""

from concurrent.futures.process import BrokenProcessPool
from subprocess import CalledProcessError

import pytest

from callboard.backends.executors.runs.interruption import sigterm_wait_s


def while_handling(cause):
    error = RuntimeError("no video")
    error.__context__ = cause
    return error


@pytest.mark.parametrize(
    ("error", "exit_statuses", "wait_s"),
    [
        (ValueError(), [], 0),
        (ValueError(), [0], 0),
        (ValueError(), [0, -15], 1),
        (ValueError(), [1], 0.05),
        (CalledProcessError(255, "ffmpeg"), [], 0.05),
        (while_handling(CalledProcessError(143, "sh")), [], 1),
        (ExceptionGroup("", [BrokenProcessPool()]), [], 1),
    ],
)
def test_the_wait_for_sigterm_goes_by_how_programs_have_ended(error, exit_statuses, wait_s):
    assert sigterm_wait_s(error, exit_statuses) == wait_s
