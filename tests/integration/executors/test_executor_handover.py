"""A job that takes over a key on its node also gets the slot of the job that had it."""

from __future__ import annotations

from pathlib import Path

import pytest
from executor_kit import lasting_hosts, lines, pids
from kit import eventually

from callboard.core.execution.prefetch import Expectations

hosts = lasting_hosts(app=(str(Path(__file__).with_name("executor_assignments_app.py")),))


@pytest.mark.parametrize("kind", ["process", "thread", "asyncio"])
@pytest.mark.parametrize(
    ("assigned", "started"), [("giver other taker", "giver taker other"), ("other giver taker", "giver other taker")]
)
def test_the_slot_goes_to_the_taker_unless_a_job_was_assigned_before_the_giver(
    hosts, kind, assigned, started, tmp_path, monkeypatch
):
    monkeypatch.setattr(Expectations, "of", lambda *_: 10.0)  # so that no job is queued in the worker process
    log, names = str(tmp_path / "log"), assigned.split()
    with hosts.running(kind, 1) as rig:
        jobs = {
            name: rig.job("acts", log=log, how="waits" * (name == "giver"), value=names.index(name)) for name in names
        }
        rig.submit(jobs["giver"])
        eventually(lambda: pids(f"{log}.started"), 20, "the giver runs")
        rig.submit(jobs["other"])
        rig.pool.keep_slots(frozenset([jobs["giver"].token]))
        Path(f"{log}.go").touch()
        rig.end(jobs["giver"].token)
        rig.submit(jobs["taker"]._replace(limited=True))
        rig.pool.keep_slots(frozenset())
        rig.kinds(rig.submitted)
    assert [names[int(line.split()[2])] for line in lines(log)] == started.split()


@pytest.mark.parametrize("kind", ["process", "thread", "asyncio"])
def test_a_reserved_slot_stays_free_for_its_job(hosts, kind, tmp_path):
    log = str(tmp_path / "log")
    with hosts.running(kind, 1) as rig:
        earlier, limited, later = (rig.job("acts", log=log, how="", value=number) for number in range(3))
        rig.pool.reserve_slots([limited])
        rig.submit(earlier)
        rig.end(earlier.token)
        rig.submit(later)
        rig.submit(limited._replace(limited=True))
        rig.end(limited.token)
        rig.pool.reserve_slots([])
        rig.kinds(rig.submitted)
    assert [int(line.split()[2]) for line in lines(log)] == [0, 1, 2]
