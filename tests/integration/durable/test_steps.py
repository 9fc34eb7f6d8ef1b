"""Steps within one job: each done once, whatever becomes of the attempts."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
import servers
from clikit import Place
from kit import eventually
from servers import shared

import callboard
from callboard import testing

APP = Path(__file__).with_name("steps_app.py")


@pytest.fixture
def place(tmp_path):
    shutil.copy(APP, tmp_path)
    return Place(tmp_path)


def done(place):
    return (place.folder / "done.txt").read_text().splitlines()


@pytest.mark.slow
@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_a_step_is_done_once_though_its_job_fails_and_is_killed(place, executor):
    with place.node("--executor", executor, app="steps_app"):
        client = place.client
        job_id = client.push_named("settle", {"order": 7})
        assert client.queue.result(job_id, 60) == {"receipt": "charge 7", "parts": [1, 2]}
        assert done(place) == ["charge 7", "mail 7"]
        job_id = client.push_named("asettle", {"order": 8})
        assert client.queue.result(job_id, 60) == {"receipt": "charge 8", "parts": [1, 2]}
        assert done(place)[2:] == ["charge 8"]


@pytest.mark.slow
def test_on_a_server_too(place):
    with (
        shared.redis_database() as url,
        place.node(app="steps_app", CALLBOARD_STORE=url),
        callboard.Client(url) as client,
    ):
        job_id = client.push_named("asettle", {"order": 9})
        assert client.queue.result(job_id, 60)["receipt"] == "charge 9"
        assert done(place) == ["charge 9"]


@pytest.mark.slow
@pytest.mark.parametrize(("executor", "in_files"), [("process", True), ("thread", False), ("asyncio", True)])
def test_large_steps_and_results_are_kept(place, executor, in_files, monkeypatch):
    folder = place.folder / "results"
    monkeypatch.setenv("CALLBOARD_RESULTS", setting := str(folder) if in_files else "")
    with place.node("--executor", executor, app="steps_app", CALLBOARD_RESULTS=setting):
        ids = [place.client.push_named(name, {"size": 600_000}) for name in ("much", "amuch")]
        assert place.client.queue.results(ids, 60) == [bytes(600_000)] * 2
    assert len(list(folder.glob("*"))) == 4 * in_files


@pytest.mark.slow
def test_a_step_that_returns_too_much_says_so(place):
    with place.node(app="steps_app"):
        job_id = place.client.push_named("too_much", {})
        with pytest.raises(callboard.JobFailed, match="PayloadTooLarge"):
            place.client.queue.result(job_id, 60)


@pytest.mark.slow
@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_steps_side_by_side_are_each_done_once_though_one_of_them_fails(place, executor):
    with place.node("--executor", executor, app="steps_app"):
        for name, count in (("gathers", 6), ("threads", 6), ("threads_in_async", 4)):
            job_id = place.client.push_named(name, {})
            parts = [f"part {number}" for number in range(count)]
            assert place.client.queue.result(job_id, 60) == parts
            assert sorted(done(place)) == parts
            (place.folder / "done.txt").unlink()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("executor", "name"),
    [
        ("process", "outlasts"),
        ("process", "aoutlasts"),
        ("thread", "outlasts"),
        ("asyncio", "aoutlasts"),
        ("process", "plain_in_async"),
    ],
)
def test_a_step_waits_until_its_store_is_back(place, executor, name):
    with (
        servers.redis() as server,
        place.node("--executor", executor, app="steps_app", CALLBOARD_STORE=server.url),
        callboard.Client(server.url) as client,
    ):
        job_id = client.push_named(name, {})
        eventually((place.folder / "done.txt").exists, 30, "the step's function")
        server.stop()
        (place.folder / "stopped").touch()
        server.start()
        assert client.queue.result(job_id, 60) == "charge"
        assert done(place) == ["charge"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("executor", "name"),
    [
        ("process", "outlasts"),
        ("process", "aoutlasts"),
        ("thread", "outlasts"),
        ("asyncio", "aoutlasts"),
        ("process", "OutlastsLate"),
        ("asyncio", "OutlastsLate"),
    ],
)
def test_a_store_that_is_away_for_longer_than_the_job_may_run_fails_it_for_good(place, executor, name):
    with (
        servers.redis() as server,
        place.node("--executor", executor, app="steps_app", CALLBOARD_STORE=server.url) as node,
        callboard.Client(server.url) as client,
    ):
        job_id = client.push_named(name, {}, timeout=10)
        eventually((place.folder / "done.txt").exists, 30, "the step's function")
        server.stop()
        (place.folder / "stopped").touch()
        node.wait_event("worker.store_away", waiting=1)  # the job has ended, and the store is unreachable
        server.start()
        message = r"(timeout of 10 s|StoreUnavailable).*step 'charge' was done and the store has not kept"
        with pytest.raises(callboard.JobFailed, match=message):
            client.queue.result(job_id, 60)
        assert done(place) == ["charge"]


@callboard.job(max_attempts=2, retry_after=0)
def counted(word: str):
    """As in a test of an app's own."""
    job = callboard.current_job()
    calls.append(job.step("one", word.upper))
    if job.attempt == 1:
        raise ValueError(word)


calls: list[str] = []


def test_steps_are_remembered_in_tests_of_apps():
    calls.clear()
    queue = testing.memory_queue()
    with testing.as_default(queue):
        counted.push("a")
        testing.drain(queue)
    assert calls == ["A", "A"]
