"""A module written for Celery on a node, from `callboard node --app` to its results."""

from __future__ import annotations

import shutil
from pathlib import Path

import celery_app as tasks
import pytest
from clikit import Place
from kit import eventually

import callboard
from callboard import testing
from callboard.celery import group
from callboard.celery.beat import due_s, job_name, task_id
from callboard.celery.current import apps
from callboard.celery.exceptions import WorkerLostError
from callboard.celery.schedules import schedule
from callboard.core.scheduling.schedule import tick_job_id
from callboard.core.scheduling.stored_cron import put_schedule, read_schedules, remove_schedule

WAIT_S = 30


@pytest.fixture
def place(tmp_path):
    shutil.copy(Path(__file__).with_name("celery_app.py"), tmp_path)
    return Place(tmp_path)


@pytest.fixture
def queue(place):
    before, apps.current = apps.current, tasks.app
    queue = callboard.connect(f"sqlite:///{place.folder}/callboard.db")
    with testing.as_default(queue):
        yield queue
    queue.close()
    apps.current = before


def test_tasks_run_as_on_a_worker(place, queue):
    with place.node("--queue", "default:2", "--queue", "reports", "--retry-after", "0", app="celery_app") as node:
        result = tasks.says.apply_async(headers={"trace": "abc"})
        eventually((place.folder / "started").exists, WAIT_S, "the task runs")
        eventually(lambda: result.state == "PROGRESS", WAIT_S, "its state is in the store")
        assert result.info == {"current": 1, "total": 4}
        assert queue.job(result.id).progress[0] == 0.25
        (place.folder / "go").touch()
        assert result.get(timeout=WAIT_S) == {"headers": {"trace": "abc"}, "trace": "abc", "parent": None}

        slow, custom, changing = tasks.slow.delay(), tasks.says_so_itself.delay(), tasks.changing.delay(1)
        assert slow.get(timeout=WAIT_S) == "cleaned up"
        assert custom.get(timeout=WAIT_S) == {"why": "so"}
        assert custom.state == "CUSTOM"
        assert changing.get(timeout=WAIT_S) == [4, 15]

        chains = group(tasks.add.s(1, 1) | tasks.add.s(1), tasks.add.s(2, 2) | tasks.add.s(2))
        assert (chains | tasks.total.s()).delay().get(timeout=WAIT_S) == 9

        assert tasks.routed.delay().get(timeout=WAIT_S) == "reports"
        assert node.wait_event("job.output", line="routed")["queue"] == "reports"
        with pytest.raises(WorkerLostError, match="died"):
            tasks.dies.delay().get(timeout=WAIT_S)
    output = (place.folder / "calls.txt").read_text()
    assert "worker_process_init" in output
    assert output.count("on_failure WorkerLostError") == 1


@pytest.mark.slow
def test_beat_entries_fire_without_a_beat_process(place, queue):
    name = job_name("each 10 s")
    with place.node(app="celery_app") as node:
        assert node.wait_event("node.schedules")["entries"] == 1
    (row,) = read_schedules(queue.store)
    assert (row.job.name, row.cron, row.timezone) == (name, "* * * * *", "UTC")
    tick_ms = queue.store.store_now_ms() // 60_000 * 60_000
    remove_schedule(queue.store, row.name)
    put_schedule(queue.store, row._replace(last_tick_ms=tick_ms - 1, missed="all", window_s=3_600.0))
    with place.node("--log-level", "debug", app="celery_app") as node:
        node.wait_event("job.completed", job=tick_job_id(row.name, tick_ms))
    pushed_s = queue.job(tick_job_id(row.name, tick_ms)).pushed_at.timestamp()
    due = due_s(schedule(10), "UTC", tick_ms // 1000, pushed_s)
    assert due or pushed_s >= tick_ms // 1000 + 60, "only the next minute's tick overtakes all of this one's"
    assert [queue.job(task_id("each 10 s", at_s)).arguments["args"] for at_s in due] == [[16, 16]] * len(due)
