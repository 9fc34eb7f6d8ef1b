"""In a node's process, callboard's log records become events, so that each log line is JSON."""

import io
import json
import logging

import pytest

from callboard.backends.clock import SystemClock
from callboard.runtime.logs import EventLog
from callboard.runtime.serve import logged_as_events


def alone(name: str) -> logging.Logger:
    """A logger as in a process where nobody has set up logging."""
    return logging.Logger(name)  # noqa: LOG001 - one of `getLogger` has pytest's handlers above it


@pytest.mark.parametrize("logger", ["psycopg", "redis.connection", "kazoo.client", "uvicorn.error"])
def test_driver_warning_becomes_an_event(logger: str):
    stream = io.StringIO()
    log = EventLog("n", SystemClock(), style="json", stream=stream)
    with logged_as_events(log):
        alone(logger).warning("error ignored in rollback")
        log.close()
    assert json.loads(stream.getvalue())["logger"] == logger


def test_warnings_and_faults_are_events(capsys: pytest.CaptureFixture[str]):
    stream, before = io.StringIO(), logging.lastResort
    log = EventLog("n", SystemClock(), style="json", stream=stream)
    with logged_as_events(log):
        alone("callboard.bells").warning("silent: %s", "no server")
        alone("callboard.bells").error("a bug", exc_info=LookupError("this"))
        alone("shop").warning("not ours")
        log.close()
        alone("callboard.bells").warning("too late")
    warning, error = map(json.loads, stream.getvalue().splitlines())
    assert (warning["event"], warning["logger"], warning["text"]) == (
        "node.warning",
        "callboard.bells",
        "silent: no server",
    )
    assert (error["level"], error["traceback"]) == ("error", "LookupError: this\n")
    assert capsys.readouterr().err == "not ours\ntoo late\n"
    assert logging.lastResort is before
