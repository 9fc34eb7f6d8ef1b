"""A node's CPU and memory: which processes they cover, and when they are not known."""

from __future__ import annotations

import subprocess
import sys

import pytest

from callboard.core.cluster.node_usage import NodeUsage, cpu_text, interval_s, memory_text
from callboard.runtime import usage_monitor
from callboard.runtime.usage_monitor import UsageMonitor
from callboard.testing import FakeClock

BUSY = """import sys, time
kept = b"x" * (64 << 20)
while time.process_time() < 0.2: pass
print(flush=True)
sys.stdin.read()"""


@pytest.mark.linux
def test_other_processes_of_the_node_count_and_their_cpu_outlasts_them():
    monitor = UsageMonitor(clock := FakeClock())
    monitor.read()
    alone = monitor.current()
    with subprocess.Popen([sys.executable, "-c", BUSY], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as worker:
        worker.stdout.readline()
        clock.advance(1)
        monitor.read()
    both = monitor.current()
    assert (alone.cpu_percent, both.cpu_percent >= 18) == (None, True)
    assert both.memory_bytes - alone.memory_bytes > 48 << 20
    clock.advance(1)
    monitor.read()
    assert monitor.current().cpu_percent is not None


def test_a_missed_process_and_an_overdue_reading_give_no_figure(monkeypatch):
    sums_ms = iter([1_000, 3_500, 200, 4_000, 4_500])
    monkeypatch.setattr(usage_monitor, "programs_of", lambda *_: set())
    monkeypatch.setattr(usage_monitor, "process_usage", lambda _: (next(sums_ms), None))
    monitor, percents = UsageMonitor(clock := FakeClock()), []
    for _ in range(5):
        clock.advance(5)
        monitor.read()
        percents.append(monitor.current().cpu_percent)
    assert percents == [None, 50, None, None, 10]
    clock.advance(90)
    assert monitor.current() is None


def test_costly_readings_are_rarer():
    assert [interval_s(cost_s) for cost_s in (0.001, 0.04, 3.0)] == [5, 20, 60]


def test_figures_are_brief_and_unknown_ones_a_dash():
    usages = [NodeUsage(135.2, 2, 3 << 29), NodeUsage(None, 2, 210 << 20), None]
    assert [(cpu_text(one), memory_text(one)) for one in usages] == [("135%", "1.5 GiB"), ("-", "210 MiB"), ("-", "-")]


def test_the_first_reading_of_memory_already_has_the_cpu(monkeypatch):
    monitor, read = UsageMonitor(clock := FakeClock()), []
    monkeypatch.setattr(usage_monitor, "programs_of", lambda *_: set())
    monkeypatch.setattr(usage_monitor, "proportional_bytes", lambda pid: read.append(pid) or 1)
    monitor.close()
    monitor._run()
    clock.advance(1)
    assert monitor.read() >= 5
    assert (len(read), monitor.current().cpu_percent is not None) == (1, True)
