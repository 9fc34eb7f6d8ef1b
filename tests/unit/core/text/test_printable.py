"""Nothing that a job, an error or a name says can steer a terminal."""

from __future__ import annotations

import io
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

import callboard
from callboard import testing
from callboard.backends.clock import SystemClock
from callboard.core.text.printable import elapsed, json_text, printable, quoted
from callboard.runtime.logs import EventLog


@given(st.text())
def test_the_result_is_printable_and_printable_text_stays(text):
    shown = printable(text)
    assert shown.isprintable()
    assert shown == text or not text.isprintable()


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("\x1b[31mred", "\\x1b[31mred"),
        ("a\nb", "a\\nb"),
        ("\x9b2J", "\\x9b2J"),
        ("grüße 猫", "grüße 猫"),
        ("\u202ereversed", "\\u202ereversed"),
    ],
)
def test_control_characters_are_shown_escaped(text, shown):
    assert printable(text) == shown


def test_a_nodes_log_on_a_terminal_shows_them_escaped():
    stream = io.StringIO()
    log = EventLog("n1", SystemClock(), style="text", stream=stream)
    log.emit("worker:a", "job.output", line="\x1b]0;owned\x07\x9b31m", pid=1)
    log.close()
    assert "\x1b]" not in stream.getvalue()
    assert "\\x1b]0;owned" in stream.getvalue()


@callboard.job(max_attempts=1)
def raises_text(text: str) -> None:
    raise ValueError(text)


STEERING = "\x1b[31m \x9b31m \x85 \u2028 \u2029 \u202e \x7f \u200f"


@given(st.text(), st.booleans())
def test_json_is_one_line_of_printable_text_for_every_reader(text, compact):
    shown = json_text({text: [text]}, compact=compact)
    assert shown.isprintable()
    assert json.loads(shown) == {text: [text]}


def test_letters_of_all_languages_stay_in_json():
    assert json_text({"name": "Grüße 猫 🙂"}, indent=1) == '{\n "name": "Grüße 猫 🙂"\n}'


def test_a_nodes_log_in_json_has_one_line_an_event():
    stream = io.StringIO()
    log = EventLog("n1", SystemClock(), style="json", stream=stream)
    log.emit("worker:a", "job.output", line=STEERING, pid=1)
    log.close()
    (line,) = stream.getvalue().splitlines()
    assert line.isprintable()
    assert json.loads(line)["line"] == STEERING


def test_a_jobs_error_that_nobody_catches_can_not_steer_the_terminal():
    queue = testing.memory_queue()
    job_id = queue.push(raises_text.bind(f"{STEERING}\nsecond line"))
    testing.drain(queue)
    with pytest.raises(callboard.JobFailed) as caught:
        queue.result(job_id)
    first, second = str(caught.value).split("\n")
    assert first.isprintable()
    assert second == "second line"


class Mute:
    def __str__(self):
        raise ValueError("not now")


def test_any_value_can_be_named_in_a_message():
    deep = []
    for _ in range(200_000):  # newer Pythons go deeper than 5,000
        deep = [deep]
    assert quoted("it's") == '"it\'s"'
    assert quoted("x" * 100) == repr("x" * 60)
    assert "list object" in quoted(deep)
    assert "Mute object" in quoted(Mute())


def test_keys_and_numbers_that_json_lacks_become_text():
    value = [{b"name": (float("nan"), {(1, 2): float("-inf")}), 7: 1.5, None: b"x"}]
    assert json.loads(json_text(value), parse_constant=pytest.fail) == [
        {"b'name'": ["NaN", {"(1, 2)": "-Infinity"}], "7": 1.5, "null": "b'x'"}
    ]


def test_elapsed_time_is_not_rounded_up_to_the_next_minute():
    assert [elapsed(ms) for ms in (1_500, 119_000, 150_400, 180_000, 10_000_000)] == [
        "1.5 s",
        "119 s",
        "2 min",
        "3 min",
        "2 h",
    ]
