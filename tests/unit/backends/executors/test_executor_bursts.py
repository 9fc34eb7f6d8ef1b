"""Of a burst of output the first and the last lines are kept; forked processes draw random numbers of their own."""

from __future__ import annotations

import sys
from types import SimpleNamespace

import pytest

from callboard.backends.executors.worker_process import main, output
from callboard.core.execution.output_limit import RECORD_LINES_MAX, RECORD_MAX, OutputLimit, record_texts


def test_the_middle_of_a_burst_is_dropped_and_counted():
    limit = OutputLimit(2)
    assert (limit.advance(1.0), limit.admit("abc"), limit.admit("defg")) == ((0, []), "ab", "")
    assert (limit.advance(1.9), limit.pending) == ((0, ()), True)
    assert (limit.advance(2.0), limit.pending) == ((3, ["f", "g"]), False)
    assert limit.admit("h") == "", "the held lines have used up this second"
    assert limit.flush() == (0, ["h"])


def test_the_last_lines_of_a_burst_are_sent_while_the_job_goes_on(monkeypatch):
    clock, timers, events = SimpleNamespace(monotonic=lambda: 1.5), [], []
    monkeypatch.setattr(output, "time", clock)
    monkeypatch.setattr(output.Output, "_start_timer", lambda self: timers.append(self._send_held))
    captured = output.Output()
    captured.connect(SimpleNamespace(log_event=lambda _event, _token, fields: events.append(fields)), 2, 100)
    captured.write("stdout", 1, b"a\nb\nc\nd\ne\nf\n")
    clock.monotonic = lambda: 2.0
    timers[0]()
    assert [one.get("line", one.get("lines")) for one in events] == ["a", "b", 2, "e", "f"]


@pytest.mark.parametrize("name", ["numpy.random", "torch"])
def test_a_process_seeds_the_generators_that_it_has_inherited(monkeypatch, name):
    seeded = []
    monkeypatch.setitem(sys.modules, name, SimpleNamespace(seed=lambda: seeded.append(name)))
    main._reseed()
    assert seeded == [name]


def test_errors_among_dropped_lines_are_kept_in_order_within_a_limit():
    limit = OutputLimit(2, str.isupper)
    assert [line for one in "abCdEfGhIj" for line in limit.admit([one])] == ["a", "b"]
    assert limit.flush() == (4, ["E", "G", "I", "j"])
    assert limit.flush() == (0, [])


def test_a_long_record_is_split_and_loses_nothing():
    assert list(record_texts(["a" * RECORD_MAX + "b", "c"])) == ["a" * RECORD_MAX, "b\nc"]
    assert [text.count("a") for text in record_texts(["a"] * (RECORD_LINES_MAX + 1))] == [RECORD_LINES_MAX, 1]
