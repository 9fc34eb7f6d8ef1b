"""Typed and large results on their way to later steps, to `job.run` and to who waits, on each store."""

from __future__ import annotations

import dataclasses
from datetime import date
from typing import TYPE_CHECKING

import pytest
from durable_rig import DAY_S, Days

import callboard
from callboard import Workflow, chain, chord, result
from callboard.backends.result_files import result_files
from callboard.core.kv.kinds import DATA
from callboard.core.results import large_results
from callboard.core.results.large_results import files_of

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = [pytest.mark.ci, pytest.mark.store_agnostic]

SEEN: list[object] = []
MANY = 3_000


@dataclasses.dataclass
class Day:
    """No plain data."""

    day: date
    rows: int


DAY = Day(date(2026, 1, 2), 5)


@callboard.job(name="handed.extract")
def extract(count: int) -> list[Day]:
    return [DAY] * count


@callboard.job(name="handed.load")
def load(given=None, plain: list[dict] | None = None) -> Day:
    SEEN.append((given, plain))
    return DAY


@callboard.job(name="handed.parent")
def parent(count: int) -> None:
    job = callboard.current_job()
    SEEN.append(job.run("children", Workflow("children").add("all", [extract.bind(1), extract.bind(count)])))
    job.sleep("until they are pruned", 3 * DAY_S)


@pytest.fixture(params=["notes", "files"])
def days(rig: Rig, request, tmp_path) -> Days:
    SEEN.clear()
    if request.param == "files":
        vars(rig.store)["result_files"] = result_files(str(tmp_path / "results"))
    return Days(rig)


def prune(days: Days, after_s: float) -> None:
    days.rig.clock.advance(after_s)
    store = days.rig.store
    store.prune(days.rig.epoch, 100)
    if over := large_results.prune_due(store, days.rig.epoch).over:
        large_results.remove_files(store, files_of(store), over)


def test_the_next_step_and_who_waits_get_what_was_returned(days: Days, tmp_path):
    one = days.queue.push(chain(extract.bind(MANY), load.bind(given={"all": [result()]}, plain=result())))
    days.work()
    many = days.queue.push(chord([extract.bind(1), extract.bind(MANY)], load.bind(result())))
    days.work()
    assert SEEN == [({"all": [[DAY] * MANY]}, [{"day": "2026-01-02", "rows": 5}] * MANY), ([[DAY], [DAY] * MANY], None)]
    prune(days, 7_200)  # the jobs' own result_ttl is over
    assert (days.result(one), days.result(many)) == (DAY, DAY)
    assert next(iter(days.queue.steps(one).values())).result() == [DAY] * MANY
    assert days.rig.store.read_entries([], lengths_of=DATA).lengths or any(tmp_path.glob("results/*"))
    prune(days, 2 * DAY_S)
    assert not days.rig.store.read_entries([], lengths_of=DATA).lengths
    assert not any(tmp_path.glob("results/*"))


def test_a_run_gives_the_same_when_its_child_is_gone(days: Days):
    days.queue.push(parent.bind(MANY))
    days.work()
    prune(days, 2 * DAY_S)
    days.work(DAY_S)
    assert SEEN == [[[DAY], [DAY] * MANY]] * 2
