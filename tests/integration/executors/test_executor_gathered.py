"""A busy worker process leaves completions to the node's polls: they are reported together, and none is lost."""

from __future__ import annotations

import itertools
from types import SimpleNamespace

import pytest
from executor_kit import lasting_hosts, pids
from kit import eventually

from callboard.backends.executors.pools.processes import WorkerProcesses
from callboard.backends.executors.shared_memory import CHECK
from callboard.backends.executors.wire import FromProcess, frame
from callboard.backends.executors.worker_process import base
from callboard.backends.executors.worker_process.base import REPORT_NS, WAKE_RUNS, CompletionReporter
from callboard.core.execution.runs import EndKind

hosts = lasting_hosts()
JOBS = 300


@pytest.fixture(params=["process", "thread", "asyncio"])
def rig(hosts, request):
    with hosts.running(request.param, 4) as made:
        yield made


@pytest.mark.ci
@pytest.mark.parametrize("barrier", [True, False])
def test_jobs_of_some_milliseconds_do_not_each_wake_the_node(rig, monkeypatch, barrier):
    if not barrier:
        monkeypatch.setattr(rig.host._barrier, "cross", lambda: False)
    rig.run("dozes", seconds=0.005)  # what it takes is known from now on
    reads, real = itertools.count(), WorkerProcesses._handle

    def obey(workers, link, kind, rest):
        if kind == FromProcess.WAKE:
            next(reads)
        real(workers, link, kind, rest)

    monkeypatch.setattr(WorkerProcesses, "_handle", obey)
    tokens = rig.submit(*(rig.job("dozes", seconds=0.005) for _ in range(JOBS)))
    assert rig.kinds(tokens) == [EndKind.COMPLETED] * JOBS
    assert next(reads) < JOBS / 2


def test_completion_is_reported_while_the_next_job_runs(rig, tmp_path):
    """Only the node's polls find it. They go on for as long as the worker process relies on them."""
    rig.kinds(rig.submit(*(rig.job("usually_fast") for _ in range(JOBS))))
    go, started = tmp_path / "go", tmp_path / "started"
    jobs = [rig.job("usually_fast") for _ in range(40)]
    long = [rig.job("usually_fast", path=str(go), started=str(started)) for _ in range(4)]
    tokens = rig.submit(*jobs, *long)
    assert rig.kinds(tokens[:40]) == [EndKind.COMPLETED] * 40
    eventually(lambda: len(pids(started)) == 4, 20, "the others run")
    assert not set(tokens[40:]) & set(rig.recorder.ends)
    go.touch()
    assert rig.kinds(tokens[40:]) == [EndKind.COMPLETED] * 4


@pytest.mark.ci
def test_completions_are_reported_beside_an_unexpectedly_slow_job(rig, tmp_path):
    """Their frames are read by the thread that watches the long one."""
    rig.kinds(rig.submit(*(rig.job("usually_fast") for _ in range(JOBS))))
    go, started = tmp_path / "go", tmp_path / "started"
    long = rig.submit(rig.job("usually_fast", path=str(go), started=str(started)))
    eventually(lambda: pids(started), 20, "it runs")
    for _ in range(JOBS // 10):
        others = rig.submit(*(rig.job("raises", what="ValueError") for _ in range(10)))
        assert rig.kinds(others) == [EndKind.RAISED] * 10
    go.touch()
    assert rig.kinds(long) == [EndKind.COMPLETED]


@pytest.fixture
def sent():
    return []


@pytest.fixture
def reporter(sent, monkeypatch):
    monkeypatch.setattr(base, "boot_ns", lambda: 0)
    memory = SimpleNamespace(words=[0] * 8)
    made = CompletionReporter(SimpleNamespace(send=sent.append), memory)
    completes(made)
    sent.clear()
    memory.words[CHECK] = 1
    return made, memory.words


def completes(reporter, now_ns=1):
    """As a slot does it."""
    spent_ns = reporter.durations_of("a")
    spent_ns.append(3)
    if reporter.due(spent_ns, now_ns):
        reporter.report()


def test_process_leaves_completions_to_an_upcoming_poll(reporter, sent):
    made, words = reporter
    completes(made)
    assert sent == []
    words[CHECK] = 0
    completes(made)
    made.report()  # nothing is left to report
    assert sent == [frame(FromProcess.WAKE, [("a", 2, 6)])]


@pytest.mark.ci
def test_process_always_reports_many_completions(reporter, sent):
    made, _ = reporter
    for _ in range(WAKE_RUNS):
        completes(made)
    assert len(sent) == 1


@pytest.mark.slow
def test_process_reports_job_durations_periodically(reporter, sent):
    made, _ = reporter
    completes(made, REPORT_NS + 1)
    assert len(sent) == 1
