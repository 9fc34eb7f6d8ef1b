"""Cron entries while leaders of this and the last release take turns."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from itertools import pairwise

import old_version
import pytest
from kit import eventually
from side_cluster import DEADLINE_S, NEW, OLD, PROGRAMS, Cluster

import callboard

pytestmark = pytest.mark.slow

OLD_PROGRAM = """
import callboard

@callboard.job(queue="unserved")
def theirs():
    pass

with callboard.Scheduler(callboard.connect()) as scheduler:
    scheduler.add(theirs.bind(), "@every 1s", name="theirs", missed="all")
"""


@callboard.job(name="upgrade_tick", queue="unserved")
def tick():
    """Never run here."""


@pytest.mark.parametrize("kind", ["sqlite", "postgresql", "redis"])
def test_no_tick_is_lost_or_doubled_and_no_entry_removed(source_of, empty_url):
    for program in PROGRAMS:
        shutil.copy(old_version.HERE / program, ".")
    source = source_of(old_version.LAST)

    def ticks(name, nodes):
        fired = [event for node in nodes for event in list(node.events) if event["event"] == "scheduler.fired"]
        return sorted(event["tick_ms"] for event in fired if event["schedule"] == name)

    def await_ticks(name, leader):
        eventually(lambda: len(ticks(name, [cluster.nodes[leader]])) >= 2, DEADLINE_S, f"{leader} fires {name}")

    with Cluster(source) as cluster, callboard.connect(empty_url) as queue:
        queue.schedules.put("ours", tick.bind(), "@every 1s", missed="all")
        previous = ""
        for version, leader in ((OLD, "first"), (NEW, "second"), (OLD, "third"), (NEW, "fourth")):
            cluster.start_candidate(version, leader)
            if previous:
                cluster.stop(previous)
            await_ticks("ours", leader)
            if leader == "second":  # the last release writes no index
                env = os.environ | {"PYTHONPATH": str(source)}
                subprocess.run([sys.executable, "-c", OLD_PROGRAM], env=env, check=True)
            if previous:
                await_ticks("theirs", leader)
            previous = leader
        cluster.stop(previous)
        for name in ("ours", "theirs"):
            assert {later - earlier for earlier, later in pairwise(ticks(name, cluster.nodes.values()))} == {1_000}
            assert queue.job(queue.schedules.get(name).last_job).state == "ready"
