"""A job sees that its node is stopping, on every executor; it may save what it has, and go to another node."""

from __future__ import annotations

import pytest
from clikit import Place
from executor_kit import lines, running
from kit import eventually

from callboard import testing
from callboard.backends.executors.options import KINDS
from callboard.core.execution.runs import EndKind
from callboard.core.job import current_job
from callboard.core.records import JobState

APP = """
import callboard, os

@callboard.job(timeout=600)
def counts(to: int, folder: str):
    job = callboard.current_job()
    done = os.listdir(folder)
    for number in range(len(done), to):
        if job.wait_stopping(0.05):
            raise callboard.Snooze(0)
        open(f"{folder}/{number}", "x").close()
"""


@pytest.fixture(params=KINDS)
def kind(request):
    return request.param


@pytest.mark.ci
@pytest.mark.parametrize("how", ["polls", "waits", "in a thread"])
def test_a_job_sees_that_its_node_is_stopping(kind, how, tmp_path):
    with running(kind, slots=2) as rig:
        paths = [str(tmp_path / str(number)) for number in range(2)]
        tokens = [rig.start("sees_the_stop", path=path, how=how) for path in paths]
        eventually(lambda: all(lines(path) for path in paths), 10, "both have looked")
        rig.pool.hold()
        assert rig.kinds(tokens) == [EndKind.COMPLETED] * 2
    found = ["False False", *(["True"] if how == "in a thread" else []), "True"]
    assert [lines(path) for path in paths] == [found] * 2


@pytest.mark.ci
def test_async_jobs_await_it_side_by_side(kind, tmp_path):
    with running(kind, slots=2) as rig:
        paths = [str(tmp_path / str(number)) for number in range(2)]
        tokens = [rig.start("awaits_the_stop", path=path) for path in paths]
        eventually(lambda: all(lines(path) for path in paths), 10, "both wait")
        rig.pool.hold()
        assert rig.kinds(tokens) == [EndKind.COMPLETED] * 2
    assert [lines(path) for path in paths] == [["False False", "True"]] * 2


@pytest.mark.ci
def test_a_time_limit_ends_the_wait(kind):
    with running(kind, slots=1) as rig:
        assert rig.run("waits_in_vain", timeout_s=0.3).kind == EndKind.TIMED_OUT


@pytest.mark.ci
def test_a_pool_that_is_killed_does_not_tell_the_others_jobs_that_the_node_stops(kind, tmp_path):
    with running(kind, slots=1) as rig:
        other = rig.host.executor("other", 1)
        other.stop(0.0)
        token = rig.start("sees_the_stop", path=str(tmp_path / "a"), how="polls")
        eventually(lambda: lines(tmp_path / "a"), 10, "it has looked")
        assert lines(tmp_path / "a") == ["False False"]
        rig.pool.hold()
        assert rig.end(token).kind == EndKind.COMPLETED


@pytest.mark.slow
def test_a_job_that_saves_what_it_has_goes_to_another_node_and_ends(tmp_path, kind):
    """The job outlasts each of its nodes, and repeats nothing."""
    place = Place(tmp_path)
    (place.folder / "long.py").write_text(APP)
    (done := place.folder / "done").mkdir()
    with place.node("--executor", kind, app="long"):
        job = place.ok("push", "counts", "--arg", "to=60", "--arg", f"folder={done}", "--app", "long").strip()
        eventually(lambda: len(list(done.iterdir())) > 5, 20.0, "it works")
    first = len(list(done.iterdir()))
    record = place.client.store.job(job)
    assert (record.state, record.attempts, record.losses, record.doubts) == (JobState.READY, 0, 0, 0)
    with place.node("--executor", kind, "--node-id", "n2", app="long"):
        eventually(lambda: place.client.store.job(job).state is JobState.COMPLETED, 20.0, "it ends")
    record = place.client.store.job(job)
    assert (record.attempts, record.node, 5 < first < 60) == (1, "n2", True)


# In tests of an app ---------------------------------------------------------------------------------------------------


def poll_thrice():
    run = current_job()
    return [run.stopping, run.wait_stopping(3600), run.stopping]


def test_in_tests_the_node_stops_when_the_test_says_so():
    import callboard  # noqa: PLC0415 - its job is defined for this test alone

    polls = callboard.job(name="poll-thrice")(poll_thrice)
    queue = testing.memory_queue()

    def found():
        job = queue.push(polls.bind())
        testing.drain(queue).assert_no_failures()
        return queue.result(job, timeout=0)

    assert found() == [False, False, False]
    with testing.stopping():
        assert found() == [True, True, True]
    with testing.stopping(after=2):
        assert found() == [False, False, True]
    assert found() == [False, False, False]
