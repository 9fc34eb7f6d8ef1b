"""Which failures wait for SIGTERM, and which it can have caused."""

import os
import sqlite3
from concurrent.futures.process import BrokenProcessPool
from subprocess import CalledProcessError

import pytest

from callboard.backends.executors.runs import interruption
from callboard.backends.executors.runs.interruption import SeenPrograms, may_be_of_sigterm, sigterm_wait_s
from callboard.backends.system import WINDOWS, children_usage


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


NONE, ANY, UNCLASSIFIED = (False, False), (True, True), (True, False)
SAME, CHANGED = "the usage now", "an earlier usage"


@pytest.mark.parametrize(
    ("error", "programs", "has_children", "interrupted"),
    [
        (ValueError(), SeenPrograms(SAME), False, NONE),
        (FileNotFoundError(), SeenPrograms(SAME), False, NONE),
        (ValueError(), SeenPrograms(SAME), True, UNCLASSIFIED),
        (while_handling(BrokenPipeError()), SeenPrograms(SAME), False, UNCLASSIFIED),
        (sqlite3.OperationalError(), SeenPrograms(SAME), False, UNCLASSIFIED),
        (ValueError(), SeenPrograms(CHANGED), False, ANY),
        (ValueError(), SeenPrograms(CHANGED, shares_process=True), False, UNCLASSIFIED),
        (while_handling(CalledProcessError(255, "ffmpeg")), SeenPrograms(SAME, shares_process=True), False, ANY),
        (ValueError(), SeenPrograms(CHANGED, before_sigterm=[0], exit_statuses=[0]), False, UNCLASSIFIED),
        (ValueError(), SeenPrograms(CHANGED, before_sigterm=[255], exit_statuses=[0]), False, ANY),
        (ValueError(), SeenPrograms(SAME, before_sigterm=[None]), True, ANY),
        (CalledProcessError(1, "started later"), SeenPrograms(CHANGED, exit_statuses=[1]), False, UNCLASSIFIED),
        (ValueError(), SeenPrograms(CHANGED, exit_statuses=[-15]), False, ANY),
        (BrokenProcessPool(), SeenPrograms(CHANGED, before_sigterm=[0]), False, ANY),
    ],
)
def test_which_errors_sigterm_can_have_caused(monkeypatch, error, programs, has_children, interrupted):
    monkeypatch.setattr(interruption, "children_usage", lambda: SAME)
    monkeypatch.setattr(interruption, "may_have_children", lambda: has_children)
    assert tuple(may_be_of_sigterm(error, programs, is_verdict=one) for one in (False, True)) == interrupted


def test_a_child_of_os_system_makes_a_failure_wait():
    programs = SeenPrograms(children_usage())
    assert programs.wait_s(ValueError()) == 0
    os.system("exit 1")  # noqa: S605 - a program whose status the run does not see
    assert programs.wait_s(ValueError()) == (0 if WINDOWS else 0.05)
