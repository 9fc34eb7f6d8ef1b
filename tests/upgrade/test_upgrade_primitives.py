"""Inboxes, published values, replacing keys and costs beside 1.0.0: what works, and what waits for a new leader.

Each check is a generator, which yields for the change from the old leader to a new one. An old worker stays throughout.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import old_version
import pytest
from kit import eventually, require
from primitives_app import build, read
from side_cluster import BOTH, DEADLINE_S, NEW, OLD, PROGRAMS, Cluster

import callboard


def wait_state(queue, job_id, state):
    eventually(lambda: queue.job(job_id).state == state, DEADLINE_S, f"{job_id} is {state}")


def values_and_replacing_pushes_work(cluster, queue):
    wait_state(queue, first := queue.push(build.bind("main")), "delayed")
    second = queue.push(build.bind("main"))
    assert cluster.producers[OLD]("state", first) == "cancelled"
    assert queue.query(second, "status", DEADLINE_S) == "waiting"
    queue.post(second, "built")
    assert cluster.producers[OLD]("results", [second], DEADLINE_S) == [None]
    yield
    assert [queue.query(job_id, "status") for job_id in (first, second)] == ["waiting", "built"]


def an_old_program_takes_the_key_as_a_plain_one(cluster, _queue):
    first = cluster.producers[OLD]("push_named", "primitives.build", {"branch": "old"})
    yield
    assert cluster.producers[OLD]("push_named", "primitives.build", {"branch": "old"}) == first


def a_job_that_replaces_itself_lives_on(_cluster, queue):
    wait_state(queue, first := queue.push(build.bind("own", successor="successor")), "delayed")
    yield
    wait_state(queue, first, "cancelled")
    assert queue.job(first).error == "job successor has replaced it"


def ticks_are_deduplicated(cluster, queue):
    with callboard.Scheduler(queue) as scheduler:
        scheduler.add(build.bind("cron"), "@every 1s", queue="unserved")
        eventually(
            lambda: sum(one["event"] == "scheduler.fired" for one in cluster.nodes["old-1"].events) > 1,
            DEADLINE_S,
            "two ticks",
        )
        (first,) = queue.jobs(queue="unserved")
        yield
        eventually(lambda: queue.jobs(queue="unserved", state="cancelled"), DEADLINE_S, "a tick replaces another")
        assert queue.job(first.id).state == "ready"


def the_next_reader_waits(_cluster, queue):
    (first,) = {queue.post(read.bind(), message) for message in ("a", "b")}
    queue.send(first, "go")
    wait_state(queue, first, "completed")
    assert (queue.query(first, "message"), len(queue.jobs(name="primitives.read"))) == ("a", 1)
    yield
    second = queue.post(read.bind(), "c")  # without a post, the leader's sweep takes a minute or more
    queue.send(second, "go")
    wait_state(queue, second, "completed")
    (third,) = eventually(
        lambda: {job.id for job in queue.jobs(name="primitives.read")} - {first, second}, DEADLINE_S, "the next reader"
    )
    queue.send(third, "go")
    assert [queue.query(job_id, "message", DEADLINE_S) for job_id in (second, third)] == ["b", "c"]


def each_cost_counts_as_one(cluster, queue):
    def push_two(key):
        cluster.producers[NEW]("limit", key, 3)
        return [
            cluster.producers[NEW]("push", "hold", f"{key}-{number}", {"gate": key}, {"queue": OLD, "limit": {key: 2}})
            for number in range(2)
        ]

    for job_id in push_two("before"):
        wait_state(queue, job_id, "running")
    Path("before").touch()
    yield
    first, second = push_two("after")
    wait_state(queue, first, "running")
    # Once a later job of another key has ended, the leader has decided about the second.
    queue.result(cluster.producers[NEW]("push", "echo", "later", {}, {"queue": OLD, "limit": "other"}), DEADLINE_S)
    assert queue.job(second).state == "waiting"
    Path("after").touch()
    assert queue.result(second, DEADLINE_S) == "-after-1 on old"


@pytest.mark.timeout(600)
@pytest.mark.parametrize("kind", ["postgresql", "redis"])
def test_primitives_lose_nothing_under_an_old_leader_and_work_under_a_new_one(empty_url, tmp_path_factory):
    require(files := old_version.from_history("54a949fb"), "commit 54a949fb is not here")
    old_version.lay_out(source := tmp_path_factory.mktemp("old"), files)
    for program in (*PROGRAMS, "primitives_app.py"):
        shutil.copy(old_version.HERE / program, ".")
    with Path("side_app.py").open("a") as app:
        app.write("if version() == 'new':\n    import primitives_app\n")
    with Cluster(source) as cluster:
        cluster.start_candidate(OLD, "old-1")
        for version in BOTH:
            cluster.start_producer(version)
            cluster.start_worker(version)
        cluster.hand_over_to("old-1")
        cluster.start_candidate(NEW, "new-2")
        checks = [
            check(cluster, callboard.connect(empty_url))
            for check in (
                values_and_replacing_pushes_work,
                an_old_program_takes_the_key_as_a_plain_one,
                the_next_reader_waits,
                a_job_that_replaces_itself_lives_on,
                each_cost_counts_as_one,
                ticks_are_deduplicated,
            )
        ]
        for check in checks:
            next(check)
        cluster.hand_over_to("new-2")
        for check in checks:
            next(check, None)
    assert cluster.complaints() == []
