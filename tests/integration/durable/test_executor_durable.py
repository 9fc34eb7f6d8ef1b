"""Races, a step's timeout, and attempt counts that restart, on a real node with each executor."""

import shutil

import pytest
import races_app
from clikit import Place

import callboard

pytestmark = pytest.mark.ci


@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_durable_jobs_side_by_side_on_a_node(tmp_path, executor):
    shutil.copy(races_app.__file__, tmp_path)
    with (
        callboard.connect(f"sqlite:///{tmp_path}/callboard.db") as queue,
        Place(tmp_path).node("--executor", executor, "--queue", "default:3", app="races_app") as node,
    ):
        jobs = [
            *map(races_app.race.bind, range(4)),
            races_app.hangs.bind(),
            races_app.subscription.bind(dies=executor == "process"),
        ]
        assert queue.results(list(map(queue.push, jobs)), timeout=60) == [
            *([2 * number, 2 * number + 2, "no"] for number in range(4)),
            "Timeout",
            4,
        ]
        assert [event for event in node.events if event["event"] == "job.output"] == []


SHORT_CHILDREN = """
import callboard

@callboard.job(name="short")
def short(number):
    return number

@callboard.job(name="runs_short_ones")
def runs_short_ones():
    return [callboard.current_job().run(f"child {number}", short.bind(number)) for number in range(3)]

from callboard.core.durable import slot_wait
slot_wait.WAIT_MAX_S = 30.0  # however busy the machine is
"""


@pytest.mark.parametrize("executor", ["process", "thread"])
def test_a_parent_does_not_sleep_for_short_children(tmp_path, executor):
    (tmp_path / "shorts.py").write_text(SHORT_CHILDREN)
    place = Place(tmp_path)
    with (
        callboard.connect(f"sqlite:///{tmp_path}/callboard.db") as queue,
        place.node("--executor", executor, "--queue", "default:2", app="shorts"),
    ):
        job_id = place.ok("push", "runs_short_ones", "--app", "shorts").strip()
        assert queue.result(job_id, timeout=60) == [0, 1, 2]
        assert queue.store.job(job_id).history == ()
