"""Results and steps beyond 64 KiB, on each store: where they lie, that they come back, and when they go."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from durable_rig import Days

import callboard
from callboard.backends.result_files import result_files
from callboard.core.errors import CodecError, StaleToken
from callboard.core.execution.result import reference_in
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import Change, Put
from callboard.core.records import JobState
from callboard.core.results import large_results
from callboard.core.results.large_results import LARGE, PART_BYTES, files_of, store_large, whole
from callboard.core.storage.payload_keys import sealing_of
from callboard.reads.jobs import shown_result

if TYPE_CHECKING:
    from pathlib import Path

    from storekit import Rig

pytestmark = pytest.mark.store_agnostic

DONE: list[int] = []
HOUR_S = 3_600


def text(size: int) -> str:
    DONE.append(size)
    return "secret " * (size // 7)


@callboard.job(name="large.returns", retry_after=0)
def returns(size: int) -> str:
    return text(size)


@callboard.job(name="large.steps", max_attempts=3, retry_after=0)
def steps(size: int) -> int:
    job = callboard.current_job()
    found = job.step("one", text, size) + job.step("two", text, size + 7)
    job.sleep("nap", 2 * HOUR_S)
    return found.count("secret")


@callboard.job(name="large.asteps")
async def asteps(size: int) -> int:
    job = callboard.current_job()
    found = await job.astep("one", text, size)
    await job.asleep("nap", 1)
    return len(found)


@pytest.fixture
def days(rig: Rig) -> Days:
    DONE.clear()
    return Days(rig)


@pytest.fixture
def folder(days: Days, tmp_path: Path) -> Path:
    vars(days.rig.store)["result_files"] = result_files(str(tmp_path / "results"))
    return tmp_path / "results"


def entries(days: Days, kind: str = DATA) -> int:
    return sum(days.rig.store.read_entries([], lengths_of=kind).lengths.values())


def tidy(days: Days, after_s: float) -> None:
    days.rig.clock.advance(after_s)
    store = days.rig.store
    if over := large_results.prune_due(store, days.rig.epoch).over:
        large_results.remove_files(store, files_of(store), over)


def test_a_large_result_lies_in_parts_until_its_result_ttl_is_over(days: Days):
    job_id = days.queue.push(returns.bind(2 * PART_BYTES + 70), result_ttl=600)
    days.work()
    tidy(days, 599)
    assert (days.result(job_id), entries(days)) == (text(2 * PART_BYTES + 70), 3)
    tidy(days, 1)
    assert (entries(days), entries(days, LARGE), days.rig.state(job_id)) == (0, 0, JobState.COMPLETED)
    with pytest.raises(callboard.ResultLost, match="result_ttl"):
        days.result(job_id)


def test_small_result_leaves_no_entry(days: Days):
    days.queue.push(returns.bind(65_000))
    days.work()
    assert (entries(days), entries(days, LARGE)) == (0, 0)


def test_a_view_says_how_large_it_is_and_does_not_read_it(days: Days):
    job_id = days.queue.push(returns.bind(70_000))
    days.work()
    view = days.queue.job(job_id)
    assert (view.result, view.large_result_bytes) == (None, 70_007)
    assert "70,007 bytes" in shown_result(view)


def test_large_steps_are_done_once_and_outlast_what_expires(days: Days):
    job_id, other = days.queue.push(steps.bind(70_000)), days.queue.push(asteps.bind(140_000))
    days.work()
    tidy(days, 2 * HOUR_S)
    days.work()
    assert (days.result(job_id), days.result(other)) == (20_001, 140_000)
    assert sorted(DONE) == [70_000, 70_007, 140_000]


def test_a_later_write_takes_the_place_of_an_earlier_one(days: Days):
    days.queue.push(returns.bind(1))
    job, store = days.take(), days.rig.store
    first = store_large(store, (job.id, job.token), bytes(3 * PART_BYTES))
    second = store_large(store, (job.id, job.token), b"x" * 70_000)
    assert (whole(store, second), entries(days), entries(days, LARGE)) == (b"x" * 70_000, 1, 1)
    with pytest.raises(callboard.ResultLost):
        whole(store, first)


def test_the_result_of_a_job_whose_end_is_on_its_way_stays(days: Days):
    job_id = days.queue.push(returns.bind(70_000))
    outcome = days.execute(days.take())
    tidy(days, 61)
    days.finish(outcome)
    assert days.result(job_id) == text(70_000)


def test_a_run_that_is_over_writes_nothing(days: Days):
    job_id = days.queue.push(returns.bind(70_000))
    job = days.take()
    days.finish(days.execute(job))
    with pytest.raises(StaleToken):
        store_large(days.rig.store, (job.id, job.token), bytes(70_000))
    assert days.result(job_id) == text(70_000)


def test_modified_part_is_not_returned(days: Days):
    job_id = days.queue.push(returns.bind(70_000))
    days.work()
    name = reference_in(days.rig.record(job_id).result).name
    days.rig.store.apply_changes([Change([Put(DATA, f"{name} 0", b"\x92\x00\x01", job_id)], owner=job_id)])
    with pytest.raises(CodecError, match="not what was written"):
        days.result(job_id)


# Files


def test_a_file_is_sealed_where_there_is_a_key_and_goes_with_its_result_ttl(days: Days, folder: Path):
    job_id = days.queue.push(returns.bind(70_000), result_ttl=600)
    days.work()
    tidy(days, 599)
    (file,) = folder.iterdir()
    assert (days.result(job_id), entries(days)) == (text(70_000), 0)
    assert (b"secret" in file.read_bytes()) == (sealing_of(days.rig.store) is None)
    (folder / "of somebody else").touch()
    tidy(days, 1)
    assert ([one.name for one in folder.iterdir()], entries(days, LARGE)) == (["of somebody else"], 0)


def test_files_of_steps_go_with_their_job(days: Days, folder: Path):
    job_id = days.queue.push(steps.bind(70_000))
    days.work()
    tidy(days, 2 * HOUR_S)
    days.work()
    assert (days.result(job_id), len(DONE), len(list(folder.iterdir()))) == (20_001, 2, 2)
    days.rig.clock.advance(48 * HOUR_S)
    days.rig.store.prune(days.rig.epoch, 100)
    tidy(days, 0)
    assert (list(folder.iterdir()), entries(days, LARGE)) == ([], 0)


@pytest.mark.commit("sealed")
def test_a_later_write_removes_the_file_of_an_earlier_one(days: Days, folder: Path):
    days.queue.push(returns.bind(1))
    job = days.take()
    for size in (70_000, 80_000):
        reference = store_large(days.rig.store, (job.id, job.token), bytes(size))
    assert (whole(days.rig.store, reference), len(list(folder.iterdir()))) == (bytes(80_000), 1)


def test_unknown_folder_or_missing_file_is_reported(days: Days, folder: Path):
    job_id = days.queue.push(returns.bind(70_000))
    days.work()
    next(folder.iterdir()).unlink()
    with pytest.raises(callboard.ResultLost, match="is not where CALLBOARD_RESULTS says"):
        days.result(job_id)
    del vars(days.rig.store)["result_files"]
    with pytest.raises(callboard.ResultLost, match="set CALLBOARD_RESULTS as on the nodes"):
        days.result(job_id)


def test_a_folder_that_takes_nothing_has_no_work_done_twice(days: Days, folder: Path):
    folder.touch()
    single, stepping = days.queue.push(returns.bind(70_000)), days.queue.push(steps.bind(77_000))
    flow_id = days.queue.push(callboard.chain(returns.bind(84_000), returns.bind(1)))
    days.work()
    with pytest.raises(callboard.ResultLost, match="can't be written where CALLBOARD_RESULTS says"):
        days.result(single)
    with pytest.raises(callboard.JobFailed, match=r"can't be written.*step 'one' was done"):
        days.result(stepping)
    assert days.rig.state(flow_id) is JobState.FAILED
    assert sorted(DONE) == [70_000, 77_000, 84_000]
