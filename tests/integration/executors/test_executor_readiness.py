"""A slot counts once its process is ready, and has a number that no other process uses meanwhile."""

from __future__ import annotations

import pytest
from executor_kit import CLOCK, DEADLINE_S, lines, running
from kit import eventually

from callboard.backends.executors.hosts import host_base
from callboard.backends.executors.options import ExecutorOptions
from callboard.backends.executors.pools import process_starts
from callboard.core.errors import AppImportFailed
from callboard.core.execution.runs import EndKind
from callboard.runtime.node import host_class

LOADS = """
@callboard.on_child_start
def load_model():
    while not (HERE / f"model{os.environ.get('CALLBOARD_SLOT', '')}").exists():
        time.sleep(0.02)
"""
CLAIMS = """
@callboard.on_child_start
def claim():
    global DEVICE
    DEVICE = open(HERE / f"device{os.environ['CALLBOARD_SLOT']}", "w")
    fcntl.flock(DEVICE, fcntl.LOCK_EX | fcntl.LOCK_NB)
    executor_app.append_line(HERE / "claims", os.environ["CALLBOARD_SLOT"])
@callboard.job
def use(crash):
    executor_app.append_line(HERE / "uses", os.environ["CALLBOARD_SLOT"])
    if crash:
        os._exit(1)
"""


def app_with(folder, text):
    (folder / "app.py").write_text(
        f"import fcntl, os, pathlib, time, callboard, executor_app\nHERE = pathlib.Path(__file__).parent\n{text}"
    )
    return (str(folder / "app.py"),)


def await_capacity(rig, capacity):
    eventually(lambda: rig.pool.capacity(0) == capacity, DEADLINE_S, f"a capacity of {capacity}")


@pytest.mark.ci
def test_each_slot_counts_once_its_process_is_ready_and_a_long_start_is_logged(tmp_path, monkeypatch):
    monkeypatch.setattr(process_starts, "PROGRESS_S", 0.1)
    with running("process", 2, app=app_with(tmp_path, LOADS)) as rig:
        rig.recorder.wait(lambda recorder: recorder.of("child.starting"), "the progress")
        assert rig.pool.capacity() == 0
        (tmp_path / "model1").touch()
        await_capacity(rig, 1)
        (tmp_path / "model0").touch()
        await_capacity(rig, 2)


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "slots", "model"), [("process", 1, "model0"), ("thread", 3, "model")])
def test_slots_stop_counting_while_a_replacement_loads(tmp_path, kind, slots, model):
    (tmp_path / model).touch()
    with running(kind, slots, app=app_with(tmp_path, LOADS)) as rig:
        await_capacity(rig, slots)
        (tmp_path / model).unlink()
        rig.run("exits_hard", status=1)
        await_capacity(rig, 0)
        (tmp_path / model).touch()
        await_capacity(rig, slots)


@pytest.mark.slow
@pytest.mark.templates
def test_a_process_that_outlasts_the_start_timeout_shows_where_and_is_replaced(tmp_path):
    with running("process", 0, app=app_with(tmp_path, LOADS)) as rig:
        rig.host.options = ExecutorOptions(start_timeout_s=1.0)  # not for the import
        rig.pool.resize(1)
        eventually(lambda: "--start-timeout" in rig.pool.readiness().error, DEADLINE_S, "the reason")
        rig.recorder.wait(lambda _: any("in load_model" in line for line in rig.output()), "its stack")
        (tmp_path / "model0").touch()
        assert rig.run("nothing").kind == EndKind.COMPLETED
        assert not rig.pool.readiness().error


@pytest.mark.slow
def test_a_stop_does_not_wait_for_a_process_that_still_loads(tmp_path, monkeypatch):
    monkeypatch.setattr(process_starts, "SLOW_S", 0.1)
    with running("process", 1, app=app_with(tmp_path, LOADS)) as rig:
        eventually(lambda: rig.pool.processes.links, DEADLINE_S, "a process")
        rig.pool.resize(0)
        eventually(lambda: not rig.pool.processes.links, DEADLINE_S, "its end")


@pytest.mark.slow
def test_a_long_import_reports_its_last_line_and_times_out_with_a_code_that_is_restarted(tmp_path, monkeypatch):
    monkeypatch.setattr(host_base, "PROGRESS_S", 0.1)
    app = app_with(tmp_path, "print('fetching the model')\ntime.sleep(1000)")
    host = host_class()(app, "process", ExecutorOptions(start_timeout_s=DEADLINE_S), CLOCK)

    def on_progress(_waited_s, line):
        if line == "fetching the model":
            host.options = ExecutorOptions(start_timeout_s=0.1)

    with pytest.raises(AppImportFailed, match=r"longer than 0.1 s, which --start-timeout can raise") as caught:
        host.start(on_progress)
    assert caught.value.exit_code == 1


@pytest.mark.slow
@pytest.mark.parametrize("method", ["auto", "spawn"])
def test_a_replacement_gets_the_same_slot_once_its_device_is_free(tmp_path, method):
    with running("process", 3, app=app_with(tmp_path, CLAIMS), recycle_jobs=1, start_method=method) as rig:

        def await_starts(count):
            rig.recorder.wait(lambda recorder: len(recorder.of("child.started")) == count, f"start {count}")

        await_starts(3)
        for count, crash in enumerate((False, True, False), 4):
            rig.run("use", crash=crash)
            await_starts(count)
        claims = lines(tmp_path / "claims")
        assert (sorted(claims[:3]), claims[3:]) == (["0", "1", "2"], lines(tmp_path / "uses"))
        rig.pool.resize(1)
        rig.recorder.wait(lambda recorder: len(recorder.of("child.ended")) == 2, "two have ended")
        rig.pool.resize(2)
        await_starts(7)
        assert lines(tmp_path / "claims")[-1] == "1"
        assert not rig.recorder.of("child.hook_failed")
