"""Today's `reschedule` beside a leader and a worker of 1.4.0, which know nothing of it."""

from __future__ import annotations

import shutil
from pathlib import Path

import old_version
import pytest
from kit import eventually
from side_cluster import DEADLINE_S, OLD, PROGRAMS, Cluster
from upgradekit import reports

import callboard
from callboard.core.body import encode_body
from callboard.core.records import NewJob
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec


@pytest.mark.parametrize("kind", ["postgresql", "redis"])
@pytest.mark.usefixtures("empty_url")
def test_old_nodes_follow_a_new_time(source_of):
    for program in PROGRAMS:
        shutil.copy(old_version.HERE / program, ".")
    with Cluster(source_of(old_version.V1_4)) as cluster, callboard.Client() as client:
        cluster.start_candidate(OLD, "leader")
        cluster.start_worker(OLD)

        def push(name, function="echo", more=None, delay_s=0.0, **keys):
            """Push a record, since a name could mean a job that another test has defined in this process."""
            body = encode_body(function, {"name": name, **(more or {})}, {})
            key_spec = pack_key_spec(KeySpec(OLD, **keys)) if keys else None
            return client.store.push([NewJob(name, function, OLD, body, delay_s=delay_s, gate=key_spec)]).ids[0]

        def completed(*job_ids):
            return all(client.queue.job(job_id).state == "completed" for job_id in job_ids)

        push("holder", "hold", {"gate": "go"}, keys=("key",))
        eventually(lambda: Path("reports.txt").exists(), DEADLINE_S, "the holder runs")
        client.reschedule(push("put-off", keys=("key",)), 86_400)
        push("behind", keys=("key",))
        due = {
            job_id: client.reschedule(push(job_id, delay_s=86_400.0, **options), 0.5)
            for job_id, options in {
                "plain": {},
                "tenant": {"tenant": Tenant("acme")},
                "serial": {"serial": "s"},
            }.items()
        }
        Path("go").touch()
        eventually(lambda: completed("behind", *due), DEADLINE_S, "all but one have run")
        assert [
            job_id for job_id, at in due.items() if client.store.job(job_id).assigned_ms < at.timestamp() * 1000 - 1
        ] == []
        assert "put-off on old" not in reports()
        client.reschedule("put-off", 0)
        eventually(lambda: completed("put-off"), DEADLINE_S, "it has run")
    assert len(reports()) == len(set(reports())) == 7
    assert cluster.complaints() == []
    assert [event for node in cluster.nodes.values() for event in node.events if "refused" in event["event"]] == []
