"""Under a leader of 1.0.0, a post wakes its job, and the messages for a key's next reader wait."""

from __future__ import annotations

import shutil
from pathlib import Path

import old_version
from kit import eventually
from side_cluster import DEADLINE_S, NEW, OLD, Cluster

import callboard
from callboard.pushes import posts

READER = """

@callboard.job(name="side.pair", serial="pair", queue="new")
def pair():
    return callboard.current_job().take_many("pair", 2)
"""


@callboard.job(name="side.pair", serial="pair", queue="new")
def pair():
    """Stand in for the nodes' job."""


def test_old_leader_wakes_a_reader_and_loses_no_message(empty_url, source_of, monkeypatch):
    app = Path(shutil.copy(old_version.HERE / "side_app.py", "."))
    app.write_text(app.read_text() + READER)
    monkeypatch.setattr(posts, "wake_up", lambda *_: None)  # as for a job that is still falling asleep
    with Cluster(source_of(old_version.V1_0)) as cluster, callboard.connect(empty_url) as queue:
        cluster.start_candidate(OLD, "leader")
        cluster.start_worker(NEW)
        reader = queue.post(pair.bind(), 1)
        eventually(lambda: queue.store.job(reader).history, DEADLINE_S, "it sleeps")
        queue.post(pair.bind(), 2)
        queue.post(pair.bind(), 3)
        assert queue.result(reader, DEADLINE_S) == [1, 2]
        assert queue.result(queue.post(pair.bind(), 4), DEADLINE_S) == [3, 4]
