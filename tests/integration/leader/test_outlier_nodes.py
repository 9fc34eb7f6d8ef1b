"""Two real nodes, of which the leader has a broken disk: where jobs go, and what operators see."""

from __future__ import annotations

from contextlib import contextmanager

import pytest
from clikit import Place
from kit import eventually
from webkit import Board

import callboard
from callboard.runtime.metrics import of_cluster

pytestmark = pytest.mark.slow
APP = """
import os, callboard

@callboard.job(name="thumb")
def thumb():
    if os.path.exists(os.environ.get("BROKEN", "")):
        raise OSError("Read-only file system")

@callboard.step(max_attempts=2, retry_after=2)
def resize():
    thumb()

@callboard.job(name="album")
def album():
    callboard.current_job().step("resize", resize)

@callboard.job(name="async_album")
async def async_album():
    await callboard.current_job().astep("resize", resize)
"""
PATIENT = "--lease-ttl", "60", "--session-ttl", "60"


@callboard.job(name="thumb")
def thumb():
    pass


def url_of(place):
    return f"sqlite:///{place.folder}/callboard.db"


@contextmanager
def cluster(folder, *flags):
    place = Place(folder)
    (folder / "thumbs.py").write_text(APP)
    (folder / "broken").touch()
    with place.node("--node-id", "sick", *PATIENT, *flags, app="thumbs", BROKEN=str(folder / "broken")) as leader:
        leader.wait_event("dispatcher.term_begun")
        with place.node("--node-id", "well", *PATIENT, *flags, app="thumbs"), callboard.connect(url_of(place)) as queue:
            eventually(
                lambda: sum(pool.report.capacity > 0 for view in queue.store.sessions() for pool in view.pools) == 2,
                30.0,
                "both offer slots",
            )
            yield place, leader, queue


def test_a_broken_leader_is_ejected_shown_and_restored(tmp_path):
    with cluster(tmp_path) as (place, leader, queue):
        ids = []

        def ejected():
            ids.append(queue.push(thumb.bind(), retry_after=3_600))
            return [one.node for one in place.client.status().outliers if one.ejected]

        assert eventually(ejected, 60.0, "it is ejected") == ["sick"]
        reason = "thumb jobs in a row failed there with OSError, while other nodes complete them"
        assert reason in leader.wait_event("dispatcher.node_ejected", of_node="sick")["reason"]
        victim = next(job.id for job in queue.store.records(ids[:1_000]) if job.error)
        for command in (["status"], ["why", victim]):
            text = " ".join(place.ok(*command).split())
            assert ("node sick is ejected" in text, reason in text) == (True, True)
        status = place.status()
        assert (status["health"], reason in status["outliers"][0]["reason"]) == ("warning", True)
        (sample,) = next(one.samples for one in of_cluster(queue.store) if one.name == "callboard_node_ejected")
        assert (sample.labels["node"], sample.labels["error"], sample.value) == ("sick", "OSError", 1)
        board = Board(url_of(place))
        assert (reason in board.page(), reason in board.page("nodes")) == (True, True)
        (tmp_path / "broken").unlink()
        eventually(lambda: not ejected(), 60.0, "a trial completes")
        leader.wait_event("dispatcher.node_restored", of_node="sick")


@pytest.mark.parametrize("options", [{}, {"limit": "api"}, {"serial": "account"}], ids=str)
def test_a_retry_runs_on_the_other_node(tmp_path, options):
    with cluster(tmp_path) as (_, _, queue):
        retried = 0
        while retried < 4:  # too few for a probation
            job_id = queue.push(thumb.bind(), retry_after=1, max_attempts=2, **options)
            queue.result(job_id, timeout=30)
            retried += queue.store.job(job_id).attempts - 1


@pytest.mark.parametrize("name", ["album", "async_album"])
def test_a_step_s_retries_count_and_run_on_the_other_node(tmp_path, name):
    with cluster(tmp_path) as (place, _, queue):
        job, ids = callboard.job(lambda: None, name=name).bind(), []

        def ejected():
            ids.append(queue.push(job))
            return [(one.node, one.error) for one in place.client.status().outliers if one.ejected]

        assert eventually(ejected, 60.0, "it is ejected") == [("sick", "OSError")]
        assert queue.results(ids, timeout=60) == [None] * len(ids)


def test_the_setting_turns_it_off(tmp_path):
    with cluster(tmp_path, "--outlier-detection", "off") as (place, _, queue):
        eventually(lambda: queue.push(thumb.bind(), max_attempts=1) and queue.stats().failed_jobs > 30, 60.0, "fails")
        assert place.client.status().outliers == ()
