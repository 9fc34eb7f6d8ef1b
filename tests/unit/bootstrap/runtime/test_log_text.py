"""The log in text form, as a person reads it: a line for each job's end, names in front, tracebacks below."""

from __future__ import annotations

import io
import json

import pytest

from callboard.runtime.logs import ENDS_PER_S, RETRIES_PER_S, EventLog

END = {"job": "j1", "token": [1, 2], "queue": "q", "name": "shop.charge", "attempt": 1, "duration_s": 0.25}
TRACEBACK = 'Traceback (most recent call last):\n  File "shop.py", line 3, in charge\nValueError: \x1b[31mno\n'


class Clock:
    """Stands still until a test moves it."""

    now_s = 100.0

    def boot_s(self) -> float:
        return self.now_s

    def wall_s(self) -> float:
        return self.now_s


def lines_of(log: EventLog, stream: io.StringIO) -> list[str]:
    log.close()
    return stream.getvalue().splitlines()


@pytest.fixture
def clock() -> Clock:
    return Clock()


def test_the_end_of_each_job_is_a_line_that_begins_with_its_name(clock: Clock):
    stream = io.StringIO()
    log = EventLog("n1", clock, style="text", stream=stream, epoch=lambda: 7)
    assert log.wants_jobs()
    log.emit("worker:q", "job.completed", **END)
    log.emit("worker:q", "job.output", stream="stdout", line="long " * 50, **END)
    log.emit("worker:q", "worker.finished", pool="q", completed=1)
    completed, output = lines_of(log, stream)
    assert completed.split("] ")[1].split() == [
        "job.completed",
        "name=shop.charge",
        "duration_s=0.25",
        "job=j1",
        "queue=q",
        "attempt=1",
    ]
    assert "[info" in completed
    assert output.index("line=") < output.index("name=")
    assert log.since(-1)[1][-1]["event"] == "worker.finished", "callboard events has what it had"
    assert [line["event"] for line in log.since(-1)[1]] == ["job.output", "worker.finished"]


def test_a_traceback_stands_below_its_line_and_steers_no_terminal(clock: Clock):
    stream = io.StringIO()
    log = EventLog("n1", clock, style="text", stream=stream)
    log.emit("worker:q", "job.retrying", error_kind="ValueError", error="no", traceback=TRACEBACK, **END)
    _, *below = lines_of(log, stream)
    assert below == [
        "Traceback (most recent call last):",
        '  File "shop.py", line 3, in charge',
        "ValueError: \\x1b[31mno",
    ]


def test_more_ends_than_a_person_can_follow_are_a_summary(clock: Clock):
    stream = io.StringIO()
    log = EventLog("n1", clock, style="text", stream=stream)
    for _ in range(3 * ENDS_PER_S):
        log.emit("worker:q", "job.completed", **END)
    assert not log.wants_jobs()
    clock.now_s += 1
    assert log.wants_jobs()
    for _ in range(2):
        log.emit("worker:q", "worker.finished", pool="q", completed=3 * ENDS_PER_S)
    lines = lines_of(log, stream)
    assert [line.split()[3] for line in lines] == ["job.completed"] * ENDS_PER_S + ["worker.finished"]


@pytest.mark.parametrize("settings", [{"style": "json"}, {"style": "text", "level": "warning"}], ids=str)
def test_json_keeps_its_summaries_and_a_quiet_log_is_quiet(clock: Clock, settings: dict[str, str]):
    stream = io.StringIO()
    log = EventLog("n1", clock, stream=stream, **settings)
    assert not log.wants_jobs()
    log.emit("worker:q", "job.completed", **END)
    log.emit("worker:q", "worker.finished", pool="q", completed=1)
    lines = lines_of(log, stream)
    assert [json.loads(line)["event"] for line in lines] == (["worker.finished"] if settings["style"] == "json" else [])


@pytest.mark.parametrize("style", ["json", "text"])
def test_retries_have_a_rate_of_their_own_and_then_a_summary(clock: Clock, style: str):
    stream = io.StringIO()
    log = EventLog("n1", clock, style=style, stream=stream)
    for _ in range(2):
        for event in ["job.completed"] * ENDS_PER_S + ["job.retrying"] * (RETRIES_PER_S + 1):
            log.emit("worker:q", event, **END)
        clock.now_s += 1
    log.emit("worker:q", "worker.finished", pool="q")
    lines = lines_of(log, stream)
    assert sum("job.retrying" in line and "info" in line for line in lines) == 2 * RETRIES_PER_S
    assert "worker.finished" in lines[-1]


@pytest.mark.parametrize(
    ("level", "written"),
    [("info", ["debug", "info", "warning", "error"]), ("warning", ["warning", "error"]), ("critical", ["error"])],
)
def test_a_record_keeps_its_level_and_errors_always_show(clock: Clock, level: str, written: list[str]):
    stream = io.StringIO()
    log = EventLog("n1", clock, style="json", level=level, stream=stream)
    for own in ("debug", "no level", "warning", "error"):
        log.emit("worker:q", "job.output", level=own, line="x")
    assert [json.loads(line)["level"] for line in lines_of(log, stream)] == written


def test_a_records_further_lines_are_indented_below_it(clock: Clock):
    stream = io.StringIO()
    log = EventLog("n1", clock, style="text", stream=stream)
    log.emit("worker:q", "job.output", level="error", line="first\n\x1b[2Jsecond")
    first, second = lines_of(log, stream)
    assert first.endswith("line=first")
    assert second == "    \\x1b[2Jsecond"


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(("variable", "coloured"), [("", True), ("1", False)])
def test_a_terminal_has_colours_unless_the_user_wants_none(
    clock: Clock,
    monkeypatch: pytest.MonkeyPatch,
    variable: str,
    coloured: bool,  # noqa: FBT001 - a table's column
):
    monkeypatch.setenv("NO_COLOR", variable)
    stream = Terminal()
    log = EventLog("n1", clock, stream=stream)
    log.emit("node", "node.ready", jobs=1)
    assert any("\x1b" in line for line in lines_of(log, stream)) == coloured
