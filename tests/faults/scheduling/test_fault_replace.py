"""Of 200 concurrent replacing pushes one survives, while nodes, leaders and a pusher are killed -9."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
import replacejobs
from faultkit import tell
from kit import eventually

from callboard.core.kv.kinds import REPLACING
from callboard.core.lifecycle import LIVE

pytestmark = [pytest.mark.faults, pytest.mark.timeout(300), pytest.mark.slow]

PUSHES = 200
WAIT_S = 90.0


def survivor(queue, ids):
    """Wait until all but one of the jobs have ended, and return that one."""
    eventually(lambda: sum(state in LIVE for state in queue.store.job_states(ids).values()) <= 1, WAIT_S, "one is left")
    *others, last = sorted(queue.store.records(ids), key=lambda job: job.ref)
    assert ([job.state.name for job in others], last.state in LIVE) == (["CANCELLED"] * (len(ids) - 1), True)
    return last.id


@pytest.mark.parametrize("kind", ["postgresql", "redis"])
def test_one_of_many_replacing_pushes_survives_whoever_dies(fleet, kind):
    nodes = fleet(kind=kind, app="replacejobs", lease_ttl_s=3.0, session_ttl_s=6.0)
    nodes.start_all("n1", "n2", "n3")
    queue, ids = nodes.queue, []
    for fault in ("its node", "leader"):
        ids.append(queue.push(replacejobs.build.bind(0)))
        assert queue.query(ids[-1], "number", WAIT_S) == 0
        node = nodes.leader() if fault == "leader" else nodes.nodes[queue.job(ids[-1]).node]
        node.stop(tree=True)  # or it would end its job before it is killed
        with ThreadPoolExecutor(PUSHES) as pool:
            pushes = [pool.submit(queue.push, replacejobs.build.bind(number)) for number in range(PUSHES)]
            nodes.kill(nodes.nodes.pop(node.name))
        ids += [push.result() for push in pushes]
        survivor(queue, ids)
    pusher = subprocess.run(
        [sys.executable, replacejobs.__file__, "last"],
        check=False,
        timeout=WAIT_S,
        env=os.environ | {"CALLBOARD_STORE": queue.url},
    )
    assert (pusher.returncode, survivor(queue, [*ids, "last"])) == (-signal.SIGKILL, "last")
    (nodes.folder / "release").touch()
    assert queue.result("last", WAIT_S) == 0
    assert {job.error_kind for job in queue.jobs(state="cancelled", limit=1_000)} == {"Replaced"}
    assert not queue.store.read_entries([], lengths_of=REPLACING).lengths
    tell(f"{kind}: twice {PUSHES} concurrent replacing pushes; a node, a leader and a pusher killed: one job survived")
