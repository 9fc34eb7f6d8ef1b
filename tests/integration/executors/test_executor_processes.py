"""Worker processes that are recycled, die at their start, or send invalid frames."""

from __future__ import annotations

import math

import pytest
from executor_kit import CLOCK, lines, pids, running
from kit import eventually

from callboard.backends.executors.options import ExecutorOptions
from callboard.core.execution.runs import EndKind

KINDS = ["process", "thread", "asyncio"]


@pytest.fixture(params=KINDS)
def kind(request):
    return request.param


@pytest.mark.ci
def test_a_single_job_process_is_replaced_after_so_many_jobs_and_never_by_two_at_once(tmp_path):
    path = tmp_path / "ran"
    with running("process", slots=1, recycle_jobs=5) as rig:
        tokens = []
        for number in (1, 2):  # a worker process runs on until the next one is ready
            tokens += rig.submit(*(rig.job("alone", path=str(path)) for _ in range(30)))
            rig.recorder.wait(
                lambda recorder, number=number: len(recorder.of("child.recycled")) >= number,
                "a worker process is replaced",
            )
        tokens += rig.submit(rig.job("alone", path=str(path)))  # the first two may have done all the others
        assert rig.kinds(tokens) == [EndKind.COMPLETED] * 61
        recycled = rig.recorder.of("child.recycled")
        assert 2 <= len(recycled) <= 12
        assert all(event.fields["jobs"] >= 5 for event in recycled)
        assert not rig.recorder.of("child.killed")
        assert not rig.recorder.of("child.died")
    events = [line.split() for line in lines(path)]
    assert len({pid for _, pid in events}) >= 3
    for (begin, first), (end, second) in zip(events[::2], events[1::2], strict=True):
        assert (begin, end, first) == ("begin", "end", second)  # with one slot nothing ever ran beside another


@pytest.mark.ci
@pytest.mark.parametrize("many", ["thread", "asyncio"])
def test_one_process_for_all_jobs_is_replaced_too_if_that_is_asked_for(many, tmp_path):
    """Its replacement takes over while its last jobs end."""
    path = tmp_path / "ran"
    with running(many, slots=4, recycle_jobs=5) as rig:
        tokens = []
        for number in (1, 2):
            tokens += rig.submit(*(rig.job("alone", path=str(path)) for _ in range(30)))
            rig.recorder.wait(
                lambda recorder, number=number: len(recorder.of("child.recycled")) >= number,
                "the worker process is replaced",
            )
        assert rig.kinds(tokens) == [EndKind.COMPLETED] * 60
        assert all(event.fields["jobs"] >= 5 for event in rig.recorder.of("child.recycled"))
        assert not rig.recorder.of("child.killed")
    assert len({line.split()[1] for line in lines(path)}) >= 2


def test_only_processes_that_run_one_job_at_a_time_are_replaced_by_default():
    options = ExecutorOptions()
    assert (options.jobs_max(single=False), options.jobs_max(single=True)) == (10_000, math.inf)


@pytest.mark.slow
def test_a_process_that_grew_too_much_is_replaced(kind):
    with running(kind, slots=1, recycle_rss_mb=150) as rig:
        for _ in range(3):
            assert rig.run("nothing").kind == EndKind.COMPLETED
        rig.run("grows", mebibytes=200)

        def replaced():
            rig.run("nothing")
            return rig.recorder.of("child.recycled")

        (event,) = eventually(replaced, 20, "the large worker process is replaced")
        assert event.fields["rss_mb"] > 150
        assert rig.run("nothing").kind == EndKind.COMPLETED


@pytest.mark.ci
def test_a_process_that_was_large_from_the_start_is_kept(kind, tmp_path):
    app = tmp_path / "app.py"
    app.write_text("import executor_app\nmodel = b'x' * (150 << 20)\n")
    with running(kind, slots=1, app=(str(app),), recycle_rss_mb=100) as rig:
        for _ in range(3):
            assert rig.run("nothing").kind == EndKind.COMPLETED
            (link,) = rig.pool.processes.links
            assert not link.recycle
            link.rss.read_at_s = 0.0  # it is checked again after the next job
        assert len(rig.recorder.of("child.started")) == 1


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["thread", "asyncio"])
def test_slots_may_change_while_a_process_is_on_its_way(kind):
    with running(kind, slots=2) as rig:
        assert rig.run("exits_hard", status=1).kind == EndKind.CHILD_DIED
        rig.pool.resize(3)  # without a fork server, its replacement still imports the app
        assert rig.run("nothing").kind == EndKind.COMPLETED
        assert len(rig.recorder.of("child.died")) == 1


def test_a_process_is_replaced_after_a_job_never_before(kind):
    with running(kind, slots=1, recycle_jobs=0, recycle_rss_mb=0) as rig:
        rig.recorder.wait(lambda recorder: recorder.of("child.started"), "the worker process is ready")
        (link,) = rig.pool.processes.links
        assert not link.recycle
        assert rig.run("grows", mebibytes=20).kind == EndKind.COMPLETED
        rig.recorder.wait(lambda recorder: recorder.of("child.recycled"), "it is replaced")


@pytest.mark.ci
@pytest.mark.templates
def test_processes_that_die_at_once_are_made_ever_more_slowly_and_ask_for_no_work(tmp_path):
    app = tmp_path / "app.py"
    app.write_text(
        "import os, callboard\nos.register_at_fork(after_in_child=lambda: os._exit(4))\n"
        "@callboard.job\ndef nothing(): pass\n"
    )
    with running("process", slots=1, app=(str(app),)) as rig:
        start_s = CLOCK.boot_s()
        rig.recorder.wait(lambda recorder: len(recorder.of("child.died")) >= 5, "five deaths")
        assert CLOCK.boot_s() - start_s > 1.4  # 0.1 + 0.2 + 0.4 + 0.8
        assert rig.pool.capacity() == 0
        assert {event.fields["status"] for event in rig.recorder.of("child.died")} == {"ended with exit status 4"}
        token = rig.start("nothing")
        rig.pool.stop(CLOCK.boot_s() + 5)
        assert rig.recorder.ends[token].kind == EndKind.NOT_STARTED


@pytest.mark.ci
def test_a_process_that_sends_invalid_frames_is_killed(kind):
    with running(kind, slots=1) as rig:
        assert rig.run("talks_rubbish").kind == EndKind.CHILD_DIED
        (event,) = rig.recorder.of("child.killed")
        assert event.fields["reason"].startswith("protocol")
        assert rig.run("nothing").kind == EndKind.COMPLETED


@pytest.mark.ci
def test_whatever_a_job_writes_over_the_shared_memory_every_job_ends_once(kind):
    with running(kind, slots=1) as rig:
        for _ in range(20):
            rig.run("nothing")
        tokens = rig.submit(
            *(rig.job("nothing") for _ in range(20)),
            rig.job("vandalises"),
            *(rig.job("nothing", timeout_s=1.0) for _ in range(20)),
        )
        for token in tokens:
            rig.end(token)
        assert rig.run("nothing").kind == EndKind.COMPLETED


@pytest.mark.slow
def test_a_flood_from_a_program_slows_nobody_down(kind):
    with running(kind, slots=2) as rig:
        flood = rig.start("floods", seconds=2)
        eventually(rig.pool.running, 10, "it floods")
        start_s = CLOCK.boot_s()
        for _ in range(20):
            assert rig.run("nothing").kind == EndKind.COMPLETED
        assert flood not in rig.recorder.ends
        assert CLOCK.boot_s() - start_s < 2
        rig.end(flood)
        rig.recorder.wait(lambda recorder: recorder.of("job.output_dropped"), "the lines that were dropped")
        assert len(rig.output()) < 2_000


@pytest.fixture
def without_barrier(kind):
    """A system without membarrier: a worker process itself has to say of each job that it was not started."""
    with running(kind, slots=1, kill_grace_s=0.5, replace_grace_s=0.5) as rig:
        rig.host._barrier.cross = lambda: False
        for _ in range(20):
            rig.run("usually_fast")
            rig.run("nothing")
        yield rig


@pytest.mark.ci
def test_without_a_barrier_hold_gets_back_what_waits_once_its_process_says_so(without_barrier, tmp_path):
    rig, go, started = without_barrier, tmp_path / "go", tmp_path / "started"
    tokens = rig.submit(
        rig.job("usually_fast", path=str(go), started=str(started)), *(rig.job("nothing") for _ in range(20))
    )
    eventually(lambda: pids(started), 10, "the first runs")
    rig.pool.hold()
    go.touch()
    assert rig.kinds(tokens) == [EndKind.COMPLETED] + [EndKind.NOT_STARTED] * 20


@pytest.mark.ci
def test_without_a_barrier_a_waiting_job_is_cancelled_and_the_others_run(without_barrier, tmp_path):
    rig, go, started = without_barrier, tmp_path / "go", tmp_path / "started"
    tokens = rig.submit(
        rig.job("usually_fast", path=str(go), started=str(started)), *(rig.job("nothing") for _ in range(20))
    )
    eventually(lambda: pids(started), 10, "the first runs")
    rig.pool.cancel(tokens[10])
    go.touch()
    kinds = rig.kinds(tokens)
    assert kinds.pop(10) == EndKind.CANCELLED
    assert kinds == [EndKind.COMPLETED] * 20
