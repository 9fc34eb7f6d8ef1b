"""An assignment reaches worker processes in pieces and ends in ranges; however it is split, each job ends once."""

from __future__ import annotations

from pathlib import Path

import pytest
from executor_kit import CLOCK, id_of, lasting_hosts, lines, pids
from kit import eventually

from callboard.backends.executors.pools import process_work, watchdog
from callboard.backends.executors.pools.pool_context import PoolContext
from callboard.backends.executors.pools.pool_jobs import PoolJobs
from callboard.backends.executors.pools.processes import WorkerProcesses
from callboard.backends.executors.shared_memory import CELL_MAX_BYTES, RING
from callboard.backends.executors.wire import BATCH_MAX_BYTES, ToProcess
from callboard.core.codec import FRAME_MAX_BYTES
from callboard.core.execution.prefetch import Expectations
from callboard.core.execution.result import decode_result, encode_result
from callboard.core.execution.runs import EndKind
from callboard.core.storage.assignments import ranges_of

hosts = lasting_hosts(app=(str(Path(__file__).with_name("executor_assignments_app.py")),), kill_grace_s=5.0)
DONE = [EndKind.COMPLETED]


@pytest.fixture(params=["process", "thread", "asyncio"])
def rig(hosts, request, monkeypatch):
    """One slot. Its jobs count as quick whatever they take, so a whole assignment waits in the worker process."""
    monkeypatch.setattr(Expectations, "of", lambda *_: 0.000_001)
    monkeypatch.setattr(watchdog.Watchdog, "_stalled", lambda *_: None)
    with hosts.running(request.param, 1) as made:
        made.run("acts")
        yield made


@pytest.fixture
def log(tmp_path):
    return str(tmp_path / "log")


def submit_range(rig, hows, log=None, **options):
    """Submit jobs with these behaviours as one assignment; each one's value is its offset."""
    jobs = [rig.job("acts", log=log, how=how, value=offset, **options) for offset, how in enumerate(hows)]
    assert len(ranges_of(jobs)) == 1
    return rig.submit(*jobs)


def stands(rig, log, **options):
    """An assignment of 21 jobs, of which the one in the middle runs and waits."""
    tokens = submit_range(rig, [""] * 10 + ["waits"] + [""] * 10, log, **options)
    eventually(lambda: pids(f"{log}.started"), 20, "it runs")
    return tokens


def ran(log):
    return [int(line.split()[2]) for line in lines(log)]


def test_each_job_has_its_own_id_token_and_arguments(rig, log):
    tokens = submit_range(rig, [""] * 300, log)
    assert rig.kinds(tokens) == DONE * 300
    assert lines(log) == [f"{token.seq} {id_of(token)} {offset}" for offset, token in enumerate(tokens)]


def test_assignment_is_one_frame_and_collected_completions_are_one_range(rig, monkeypatch):
    frames, real = [], process_work.frame
    monkeypatch.setattr(process_work, "frame", lambda *parts: frames.append(parts) or real(*parts))
    rig.recorder.runs.clear()
    with rig.pool.lock:  # nobody collects meanwhile
        tokens = submit_range(rig, [""] * 50)
        (link,) = rig.pool.processes.links
        eventually(lambda: set(link.work.states().values()) == {2}, 20, "all have completed")
    assert rig.kinds(tokens) == DONE * 50
    assert rig.recorder.runs == [(tokens[0], 50)]
    assert [len(parts[3]) for parts in frames if parts[0] == ToProcess.RUN] == [1]


def test_an_error_cuts_it(rig):
    tokens = submit_range(rig, [""] * 10 + ["raises"] + [""] * 10)
    assert rig.kinds(tokens) == DONE * 10 + [EndKind.RAISED] + DONE * 10
    assert rig.end(tokens[10]).error.message == "10"


def test_a_time_limit_cuts_it(rig, log):
    tokens = stands(rig, log, timeout_s=1.0)
    assert rig.kinds(tokens) == DONE * 10 + [EndKind.TIMED_OUT] + DONE * 10
    assert ran(log) == [*range(21)]


def test_the_job_that_runs_is_named_and_can_be_cancelled(rig, log):
    tokens = stands(rig, log)
    assert [(run.token, run.job_id, run.begun) for run in rig.pool.running()] == [(tokens[10], id_of(tokens[10]), True)]
    rig.pool.cancel(tokens[10])
    assert rig.kinds(tokens) == DONE * 10 + [EndKind.CANCELLED] + DONE * 10
    assert ran(log) == [*range(21)]


@pytest.mark.parametrize("barrier", [True, False])
def test_only_jobs_that_have_not_started_are_withdrawn(rig, log, monkeypatch, barrier):
    if not barrier:
        monkeypatch.setattr(rig.host._barrier, "cross", lambda: False)
    tokens = stands(rig, log)
    rig.pool.withdraw(frozenset(tokens[9:15]))
    Path(f"{log}.go").touch()
    assert rig.kinds(tokens) == DONE * 11 + [EndKind.NOT_STARTED] * 4 + DONE * 6
    assert sorted(ran(log)) == [*range(11), *range(15, 21)]


@pytest.mark.parametrize("barrier", [True, False])
def test_a_job_that_waits_in_the_process_is_cancelled_alone(rig, log, monkeypatch, barrier):
    if not barrier:
        monkeypatch.setattr(rig.host._barrier, "cross", lambda: False)
    tokens = stands(rig, log)
    rig.pool.cancel(tokens[15])
    Path(f"{log}.go").touch()
    assert rig.kinds(tokens) == DONE * 15 + [EndKind.CANCELLED] + DONE * 5
    assert sorted(ran(log)) == [*range(15), *range(16, 21)]


@pytest.mark.parametrize("offset", [0, 2, 4])
def test_a_job_that_is_pending_is_cancelled_alone(rig, log, offset):
    rig.pool.resize(0)
    eventually(lambda: not rig.pool.processes.links, 20, "no worker process is left")
    tokens = submit_range(rig, [""] * 5, log)
    rig.pool.cancel(tokens[offset])
    rig.pool.resize(1)
    assert rig.kinds(tokens) == DONE * offset + [EndKind.CANCELLED] + DONE * (4 - offset)
    assert ran(log) == [one for one in range(5) if one != offset]


@pytest.mark.parametrize("barrier", [True, False])
def test_rest_of_an_assignment_can_be_withdrawn(rig, log, monkeypatch, barrier):
    if not barrier:
        monkeypatch.setattr(rig.host._barrier, "cross", lambda: False)
    tokens = stands(rig, log)
    rig.pool.hold()
    Path(f"{log}.go").touch()
    assert rig.kinds(tokens) == DONE * 11 + [EndKind.NOT_STARTED] * 10
    assert ran(log) == [*range(11)]


def test_rest_of_an_assignment_does_not_start_after_the_lease_expires(rig, log):
    tokens = stands(rig, log)
    rig.pool.set_lease(CLOCK.boot_s())
    Path(f"{log}.go").touch()
    assert rig.kinds(tokens) == DONE * 11 + [EndKind.NOT_STARTED] * 10
    assert ran(log) == [*range(11)]


def test_a_death_cuts_it_and_loses_no_result(rig, log, monkeypatch):
    monkeypatch.setattr(PoolContext, "prefers_polls", lambda _, link: link.work.held > link.work.slots)
    monkeypatch.setattr(watchdog.Watchdog, "poll", lambda *_: None)  # results are left to a poll that never comes
    (dying,), reads = rig.pool.processes.links, WorkerProcesses._on_readable
    monkeypatch.setattr(WorkerProcesses, "_on_readable", lambda workers, link: link is dying or reads(workers, link))
    tokens = submit_range(rig, ["waits"] + ["returns", ""] * 5 + ["dies"] + [""] * 5, log)
    Path(f"{log}.go").touch()
    assert rig.kinds(tokens) == DONE * 11 + [EndKind.CHILD_DIED] + DONE * 5
    assert [decode_result(rig.end(token).result) for token in tokens[1:11:2]] == [1, 3, 5, 7, 9]
    assert ran(log) == [*range(17)]


def test_small_results_need_no_frame_unless_their_job_sent_one(rig, log, monkeypatch):
    framed, real = [], PoolJobs.ended
    monkeypatch.setattr(PoolJobs, "ended", lambda *given: framed.append(given[2][7]) or real(*given))
    monkeypatch.setattr(PoolContext, "prefers_polls", lambda _, link: link.work.held > 0)
    fits = "x" * (CELL_MAX_BYTES - 4)
    assert len(encode_result(fits)) == CELL_MAX_BYTES
    cases = [("returns", 1), ("returns", fits), ("returns", fits + "x"), ("prints", 2), ("returns", {"a": [3]})]
    tokens = rig.submit(
        rig.job("acts", log=log, how="waits"), *(rig.job("acts", how=how, value=value) for how, value in cases)
    )
    Path(f"{log}.go").touch()
    assert [decode_result(rig.end(token).result) for token in tokens[1:]] == [value for _, value in cases]
    assert all(rig.end(token).duration_s > 0 for token in tokens[1:])
    assert list(map(decode_result, framed)) == [fits + "x", 2]


@pytest.mark.slow
def test_ring_buffer_wraps_around_a_job_that_keeps_its_cell(hosts, log):
    with hosts.running("thread", 3) as rig:
        long = rig.start("acts", log=log, how="waits")
        eventually(lambda: pids(f"{log}.started"), 20, "it runs")
        values = [number if number % 700 < 50 else None for number in range(2 * RING + 500)]
        tokens = rig.submit(*(rig.job("acts", how="returns", value=value) for value in values))
        assert [(result := rig.end(token).result) and decode_result(result) for token in tokens] == values
        assert [run.token for run in rig.pool.running()] == [long]
        Path(f"{log}.go").touch()
        assert rig.kinds([long]) == DONE


@pytest.mark.ci
def test_large_bodies_go_in_several_frames_and_one_that_is_too_large_fails_alone(rig):
    sizes = [BATCH_MAX_BYTES // 3] * 60 + [FRAME_MAX_BYTES // 2]
    jobs = [rig.job("acts", value=bytes(size)) for size in sizes]
    jobs += [rig.job("acts", body=bytes(FRAME_MAX_BYTES + 1)), rig.job("acts")]
    assert rig.kinds(rig.submit(*jobs[:61])) == DONE * 61
    assert rig.kinds(rig.submit(*jobs[61:])) == [EndKind.RAISED, *DONE]


@pytest.mark.slow
def test_jobs_that_block_behind_quick_ones_get_all_slots(hosts, log):
    """Threads that stood by while one did the quick ones."""
    with hosts.running("thread", 4) as rig:
        rig.kinds(submit_range(rig, [""] * 500))
        tokens = rig.submit(
            *(rig.job("acts") for _ in range(3_000)), *(rig.job("acts", log=log, how="waits") for _ in range(4))
        )
        eventually(lambda: len(pids(f"{log}.started")) == 4, 20, "all four run")
        Path(f"{log}.go").touch()
        assert set(rig.kinds(tokens)) == {EndKind.COMPLETED}
