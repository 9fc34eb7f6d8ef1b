"""The state after the import and the hooks is a process's baseline: variables, memory and event loops."""

from __future__ import annotations

from pathlib import Path

import nativekit
import pytest
from executor_kit import DEADLINE_S, running
from kit import eventually

from callboard.core.execution.runs import EndKind

pytestmark = pytest.mark.slow

MEMORY = """
KEPT = []
@callboard.on_child_start
def load(): KEPT.append(b"w" * (int(os.environ.get("MODEL_MB", 0)) << 20))
@callboard.job
def reserves():
    with mmap.mmap(-1, 200 << 20, flags=mmap.MAP_PRIVATE), ThreadPoolExecutor(200) as pool:
        list(pool.map(time.sleep, [0.6] * 200))  # longer than two polls
        bytearray(30 << 20)
    subprocess.run([sys.executable, "-c", "import mmap; mmap.mmap(-1, 1 << 30, flags=mmap.MAP_PRIVATE)"], check=True)
@callboard.job
def falls_back(size_mb):
    try:
        b"w" * (size_mb << 20)
    except MemoryError:
        return
    raise AssertionError("it was granted")
@callboard.job
def sparse(by_mmap):
    table = mmap.mmap(-1, 1 << 30, flags=mmap.MAP_PRIVATE) if by_mmap else bytes(1 << 30)
    assert table[12345] == 0
@callboard.job
def fills_or_falls_back():
    try:
        reserved = mmap.mmap(-1, 330 << 20, flags=mmap.MAP_PRIVATE)
    except OSError:
        return
    while reserved.tell() < len(reserved):
        reserved.write(bytes(1 << 20)), time.sleep(0.01)
@callboard.job
def fills():
    reserved = mmap.mmap(-1, 2 << 30, flags=mmap.MAP_PRIVATE)
    while True:
        reserved.write(bytes(1 << 20)), time.sleep(0.002)
@callboard.job
def starts_a_hog():
    hog = "import time; [(bytearray(16 << 20), time.sleep(0.02)) for _ in range(200)]"
    assert b"MemoryError" in subprocess.run([sys.executable, "-c", hog], capture_output=True).stderr
@callboard.job
def leaks():
    for _ in range(200):
        KEPT.append(bytearray(16 << 20)), time.sleep(0.02)
@callboard.job
def outlasts_a_poll(): time.sleep(0.3), bytearray(8 << 20)
@callboard.job
def caches(): KEPT.append(b"w" * (60 << 20))
"""
PLAYWRIGHT = """
from playwright.sync_api import sync_playwright
KEPT = []
callboard.{hook}(lambda: KEPT.append(sync_playwright().start()))
callboard.{hook}(lambda: asyncio.sleep(0))
@callboard.job
def use(): KEPT[0].request.new_context().dispose()
@callboard.job
async def awaits(): await asyncio.sleep(0.01)
"""


def app_with(folder, text):
    (folder / "app.py").write_text(
        "import asyncio, mmap, os, subprocess, sys, time, callboard\n"
        f"from concurrent.futures import ThreadPoolExecutor\n{text}"
    )
    return (str(folder / "app.py"),)


def complete_in_one_process(rig, *names):
    for name in names:
        end = rig.end(rig.start(name), 120)
        assert end.kind == EndKind.COMPLETED, (name, end.error)
    assert len(rig.recorder.of("child.started")) == 1
    assert not rig.recorder.of("job.left_behind")


@pytest.mark.parametrize("kind", [pytest.param("process", marks=pytest.mark.commit), "thread", "asyncio"])
def test_variables_of_a_late_import_stay_and_those_of_the_job_do_not(tmp_path, kind):
    (tmp_path / "billing.py").write_text("import os\nos.environ['MODE'] = 'live'\nos.environ['TENANT'] += ''\n")
    app = app_with(
        tmp_path,
        """
@callboard.job
def charge():
    assert "TENANT" not in os.environ
    os.environ["TENANT"] = "acme"
    import billing
    assert os.environ["MODE"] == "live"
    os.environ["MODE"] = "the job's own"
""",
    )
    with running(kind, 1, app=app) as rig:
        complete_in_one_process(rig, "charge", "charge", "charge")


def test_neither_a_hooks_memory_nor_reserved_addresses_count(tmp_path):
    with running(
        "process", 1, app=app_with(tmp_path, MEMORY), child_memory_max_mb=100, variables={"MODEL_MB": "150"}
    ) as rig:
        complete_in_one_process(rig, "reserves")
        assert not rig.recorder.of("child.memory_limit")


@pytest.mark.commit
def test_a_job_s_limit_begins_above_the_loaded_app(tmp_path):
    with running(
        "process", 1, app=app_with(tmp_path, MEMORY), child_memory_max_mb=100, variables={"MODEL_MB": "110"}
    ) as rig:
        complete_in_one_process(rig, "outlasts_a_poll")
        assert not rig.recorder.of("child.memory_limit")


def test_a_job_that_fills_what_it_has_reserved_is_killed(tmp_path):
    with running(
        "process", 1, app=app_with(tmp_path, MEMORY), child_memory_max_mb=100, child_memory_reserve_mb=3_000
    ) as rig:
        assert "it took more memory than 100 MiB" in rig.run("fills").error.message


@pytest.mark.linux
@pytest.mark.parametrize(
    ("kind", "reserve_mb", "size_mb"),
    [("process", None, 400), ("thread", None, 400), ("asyncio", None, 400), ("process", 1, 120)],
)
def test_a_job_catches_the_memory_error_of_one_large_allocation(tmp_path, kind, reserve_mb, size_mb):
    with running(
        kind, 1, app=app_with(tmp_path, MEMORY), child_memory_max_mb=100, child_memory_reserve_mb=reserve_mb
    ) as rig:
        for _ in range(2):
            end = rig.run("falls_back", size_mb=size_mb)
            assert end.kind == EndKind.COMPLETED, end.error
        assert len(rig.recorder.of("child.started")) == 1


@pytest.mark.linux
@pytest.mark.parametrize(("kind", "by_mmap"), [("process", False), ("thread", True)])
def test_the_retry_of_a_job_gets_the_reservation_that_it_failed_for(tmp_path, kind, by_mmap):
    with running(kind, 2, app=app_with(tmp_path, MEMORY), child_memory_max_mb=100) as rig:
        assert rig.run("sparse", by_mmap=by_mmap).kind == EndKind.RAISED
        retries = [rig.start("sparse", by_mmap=by_mmap) for _ in range(4)]
        assert [rig.end(token).error for token in retries] == [None] * 4
        (warning,) = rig.recorder.of("child.memory_reserve")
        assert "--child-memory-reserve-mb" in warning.fields["text"]


@pytest.mark.linux
def test_the_retry_of_a_killed_job_is_refused_its_allocation(tmp_path):
    with running("process", 1, app=app_with(tmp_path, MEMORY), child_memory_max_mb=100) as rig:
        assert "it took more memory than 100 MiB" in rig.run("fills_or_falls_back").error.message
        assert rig.run("fills_or_falls_back").error is None


@pytest.mark.linux
@pytest.mark.commit
def test_a_reserve_that_was_set_stays(tmp_path):
    app = app_with(tmp_path, MEMORY)
    with running("process", 1, app=app, child_memory_max_mb=100, child_memory_reserve_mb=256) as rig:
        assert [rig.run("sparse", by_mmap=False).error.kind for _ in range(2)] == ["MemoryError"] * 2


@pytest.mark.linux
def test_a_thread_pool_may_grow_by_more_stacks_than_it_may_allocate(tmp_path):
    with running(
        "thread", 1, app=app_with(tmp_path, MEMORY), child_memory_max_mb=100, disabled_patches=("threads",)
    ) as rig:
        complete_in_one_process(rig, "caches")
        rig.pool.resize(200)
        threads = Path(f"/proc/{rig.recorder.of('child.started')[0].pid}/task")
        eventually(lambda: len(list(threads.iterdir())) > 200, DEADLINE_S, "it has its threads")


@pytest.mark.linux
def test_a_jobs_program_has_the_limit_too(tmp_path):
    with running("process", 1, app=app_with(tmp_path, MEMORY), child_memory_max_mb=100) as rig:
        complete_in_one_process(rig, "starts_a_hog")


@pytest.mark.linux
def test_a_process_that_stays_over_its_limit_is_replaced(tmp_path):
    with running("process", 1, app=app_with(tmp_path, MEMORY), child_memory_max_mb=100) as rig:
        assert rig.run("leaks").error.kind == "MemoryError"
        assert rig.recorder.of("child.memory_limit")[0].fields["child_memory_max_mb"] == 100
        assert not rig.recorder.of("child.memory_reserve")
        rig.recorder.wait(lambda recorder: recorder.of("child.recycled"), "its replacement")


def test_a_cache_that_costs_each_process_its_life_is_warned_of(tmp_path):
    with running("process", 1, app=app_with(tmp_path, MEMORY), recycle_rss_mb=40) as rig:
        rig.run("caches")
        rig.recorder.wait(lambda recorder: recorder.of("child.recycled_early"), "the warning")
        assert "on_child_start" in rig.recorder.of("child.recycled_early")[0].fields["remedy"]


def test_a_hooks_current_loop_outlasts_asyncio_run(tmp_path):
    app = app_with(
        tmp_path,
        """
@callboard.on_child_start
def start():
    global LOOP
    asyncio.set_event_loop(LOOP := asyncio.new_event_loop())
@callboard.job
def runs():
    assert asyncio.get_event_loop() is LOOP
    asyncio.run(asyncio.sleep(0))
""",
    )
    with running("process", 1, app=app) as rig:
        complete_in_one_process(rig, "runs", "runs")


@pytest.mark.linux
@pytest.mark.parametrize("hook", ["on_child_start", "on_node_start"])
def test_a_hooks_playwright_serves_all_jobs_also_beside_async_ones(tmp_path, hook):
    app = app_with(tmp_path, PLAYWRIGHT.format(hook=hook))
    with running("process", 1, app=app, variables=nativekit.variables()) as rig:
        complete_in_one_process(rig, "use", "awaits", "use", "awaits")


def test_the_asyncio_executor_refuses_a_second_running_loop(tmp_path):
    app = app_with(tmp_path, "callboard.on_child_start(lambda: asyncio._set_running_loop(asyncio.new_event_loop()))")
    with running("asyncio", 1, app=app) as rig:
        eventually(lambda: "use its async API" in rig.pool.readiness().error, DEADLINE_S, "the reason")
