"""`@job(cron=...)`: a node keeps the schedules of its app's jobs in the store, and takes away what is gone."""

from __future__ import annotations

import pytest
from clikit import Place

import callboard
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.schedule import tick_job_id
from callboard.core.scheduling.stored_cron import put_schedule, remove_schedule

APP = """
import callboard

@callboard.job{clean}
def clean(days: int = 30):
    pass

@callboard.job{report}
def report():
    pass
"""
MINUTE_MS = 60_000


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


def release(place, *, clean="", report="", module="shop_cron"):
    """The app of this release."""
    (place.folder / f"{module}.py").write_text(APP.format(clean=clean, report=report))


def names_of(place):
    return [row.name for row in read_schedules(place.client.store)]


@pytest.mark.slow
def test_each_release_has_the_lines_of_its_code(place):
    queue = callboard.connect(f"sqlite:///{place.folder}/callboard.db")
    with callboard.Scheduler(queue) as scheduler:
        scheduler.add(callboard.job(name="cron_by_hand")(lambda: None).bind(), "0 1 * * *", name="by-hand")
    release(place, clean='(cron="0 3 * * *")', report='(cron=["0 4 * * *", "0 16 * * *"], queue="reports")')
    with place.node(app="shop_cron") as node:
        assert node.wait_event("node.schedules")["entries"] == 3
        assert names_of(place) == [
            "by-hand",
            "clean@0_3_any_any_any",
            "report@0_16_any_any_any",
            "report@0_4_any_any_any",
        ]
        assert read_schedules(place.client.store, ["report@0_4_any_any_any"])[0].job.queue == "reports"
    release(place, clean='(cron="30 2 * * *")')
    with place.node(app="shop_cron") as node:
        assert node.wait_event("node.schedules")["removed"] == [
            "clean@0_3_any_any_any",
            "report@0_16_any_any_any",
            "report@0_4_any_any_any",
        ]
        with place.node(app="shop"):  # another app on the same store
            assert names_of(place) == ["by-hand", "clean@30_2_any_any_any"]
    release(place)
    with place.node(app="shop_cron") as node:
        assert node.wait_event("node.schedules")["removed"] == ["clean@30_2_any_any_any"]
    assert names_of(place) == ["by-hand"]
    queue.close()


@pytest.mark.slow
def test_a_tick_is_run(place):
    release(place, clean='(cron=callboard.Cron("* * * * *", missed="all"))')
    with place.node(app="shop_cron") as node:
        node.wait_event("node.schedules")
    store = place.client.store
    (row,) = read_schedules(store)
    tick_ms = store.store_now_ms() // MINUTE_MS * MINUTE_MS
    remove_schedule(store, row.name)
    put_schedule(store, row._replace(last_tick_ms=tick_ms - 1))  # as if the node had been away since
    with place.node("--log-level", "debug", app="shop_cron") as node:
        done = node.wait_event("job.completed", job=tick_job_id(row.name, tick_ms))
    assert done["name"] == "clean"


@pytest.mark.ci
def test_an_entry_that_is_stored_takes_the_projects_time_zone_and_says_so(place):
    release(place, clean='(cron="0 3 * * *")')
    with place.node(app="shop_cron") as node:
        node.wait_event("node.schedules")
    place.client.pause_entry("clean@0_3_any_any_any")
    with (place.folder / "shop_cron.py").open("a") as app:
        app.write("from callboard.core.registry import registry\nregistry.cron_zone_from(lambda: 'Asia/Tokyo')\n")
    with place.node(app="shop_cron") as node:
        moved = node.wait_event("node.schedule_moved")
    assert (moved["entry"], moved["before"], moved["now"]) == ("clean@0_3_any_any_any", "UTC", "Asia/Tokyo")
    assert [(row.timezone, row.paused) for row in read_schedules(place.client.store)] == [("Asia/Tokyo", True)]


def test_a_pause_passes_to_a_new_expression_and_the_node_says_so(place):
    release(place, clean='(cron="0 3 * * *")')
    with place.node(app="shop_cron") as node:
        node.wait_event("node.schedules")
    place.client.pause_entry("clean@0_3_any_any_any")
    release(place, clean='(cron="@hourly")')
    with place.node(app="shop_cron") as node:
        assert "callboard schedule resume clean@hourly" in node.wait_event("node.declaration_warning")["text"]
    assert [(row.name, row.paused) for row in read_schedules(place.client.store)] == [("clean@hourly", True)]
