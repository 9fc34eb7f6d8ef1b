"""In a pool whose jobs share a process, lost jobs run in extra processes, and the pool goes on."""

from __future__ import annotations

import pytest
from executor_kit import id_of, lasting_hosts, pids, running
from kit import eventually

from callboard.core.execution.lost_jobs import TURNS_MAX_S
from callboard.core.execution.runs import EndKind

ONE_PROCESS = """
import fcntl, pathlib, callboard, executor_app

@callboard.on_child_start
def claim():
    global DEVICE
    DEVICE = pathlib.Path(__file__).with_name("device").open("w")
    fcntl.flock(DEVICE, fcntl.LOCK_EX | fcntl.LOCK_NB)
"""
SLOW_START = """
import pathlib, callboard, executor_app

@callboard.on_child_start
def load_model():
    executor_app.wait_for(pathlib.Path(__file__).with_name("model"))
"""

hosts = lasting_hosts(kill_grace_s=0.5, replace_grace_s=0.5, extra_processes=8)


@pytest.fixture(params=["thread", "asyncio"])
def kind(request):
    return request.param


@pytest.fixture
def rig(hosts, kind):
    with hosts.running(kind, slots=4) as made:
        yield made


def admit(rig, token):
    rig.recorder.wait(lambda recorder: token in recorder.reserved, f"a slot for {token}")
    rig.pool.admit([token])


def start_blocked(rig, folder, *losses):
    """Start a job for each number of losses, which runs until the file `go` exists. Return the tokens and pids."""
    paths = [folder / f"started-{len(rig.submitted) + number}" for number in range(len(losses))]
    tokens = [
        rig.start("gate", path=str(folder / "go"), started=str(path), losses=lost)
        for path, lost in zip(paths, losses, strict=True)
    ]
    for token, lost in zip(tokens, losses, strict=True):
        if lost:
            admit(rig, token)
    return tokens, [eventually(lambda path=path: pids(path), 20, "it runs")[0] for path in paths]


def test_lost_jobs_run_side_by_side_with_other_jobs_and_their_processes_then_end(rig, tmp_path):
    lost, extras = start_blocked(rig, tmp_path, 1, 1, 2)
    plain, shared = start_blocked(rig, tmp_path, 0)
    assert len({*extras, *shared}) == 4
    (tmp_path / "go").touch()
    assert rig.kinds(lost + plain) == [EndKind.COMPLETED] * 4
    eventually(lambda: [link.work.slots for link in rig.pool.processes.links] == [4], 20, "one process has all slots")


def test_lost_job_that_kills_its_process_takes_no_other_with_it(rig, tmp_path):
    tokens, _ = start_blocked(rig, tmp_path, 0, 1)
    killer = rig.start("kills_itself", losses=1)
    admit(rig, killer)
    assert rig.end(killer).kind is EndKind.CHILD_DIED
    (tmp_path / "go").touch()
    assert rig.kinds(tokens) == [EndKind.COMPLETED] * 2


def test_jobs_in_extra_processes_take_slots_of_the_pool(rig, tmp_path):
    tokens, _ = start_blocked(rig, tmp_path, 1, 1)
    more, _ = start_blocked(rig, tmp_path, 0, 0)
    waiting = [rig.start("nothing"), rig.start("nothing", losses=1)]
    eventually(lambda: sum(link.ready for link in rig.pool.processes.links) == 4, 20, "the last has a process")
    eventually(lambda: not any(link.work.kept.suspect for link in rig.pool.processes.links), 20, "none is on trial")
    rig.pool.recall()
    assert rig.kinds(waiting) == [EndKind.NOT_STARTED] * 2
    (tmp_path / "go").touch()
    assert rig.kinds(tokens + more) == [EndKind.COMPLETED] * 4


def test_by_default_jobs_of_a_lost_node_share_one_process_and_a_job_with_two_losses_waits_for_it(kind, tmp_path):
    with running(kind, 4) as rig:
        tokens, (first, second) = start_blocked(rig, tmp_path, 1, 1)
        assert first == second
        last = rig.start("nothing", losses=2)
        eventually(lambda: not any(link.work.kept.suspect for link in rig.pool.processes.links), 20, "none is on trial")
        assert rig.run("nothing").kind is EndKind.COMPLETED
        assert len(rig.pool.processes.links) == 2
        assert last not in rig.recorder.reserved
        (tmp_path / "go").touch()
        admit(rig, last)
        assert rig.kinds([*tokens, last]) == [EndKind.COMPLETED] * 3


def test_jobs_of_a_crash_take_turns_for_a_limited_time_and_the_youngest_first(kind, tmp_path):
    with running(kind, 4) as rig:
        crashed = [token for _ in range(2) for token in start_blocked(rig, tmp_path, 0)[0]]
        rig.run("kills_itself")
        assert rig.kinds(crashed) == [EndKind.NEIGHBOUR_DIED] * 2
        second, first = rig.submit(
            *(rig.job("gate", path=str(tmp_path / "go"), losses=1)._replace(id=id_of(one)) for one in crashed)
        )
        admit(rig, first)
        rig.recorder.wait(lambda recorder: recorder.lost_waiting == 1, "the second waits")
        eventually(lambda: not any(link.work.kept.suspect for link in rig.pool.processes.links), 20, "none is on trial")
        assert rig.run("nothing").kind is EndKind.COMPLETED
        assert second not in rig.recorder.reserved
        assert rig.pool.readiness().turns == 1
        with rig.pool.lock:
            rig.pool.jobs.check_turns(rig.pool.host.clock.boot_s() + TURNS_MAX_S)
        admit(rig, second)
        rig.recorder.wait(lambda recorder: recorder.lost_waiting == 0, "none waits")
        (tmp_path / "go").touch()
        assert rig.kinds([first, second]) == [EndKind.COMPLETED] * 2


@pytest.mark.ci
def test_a_job_that_has_crashed_alone_goes_last_and_waits_while_the_others_share(kind, tmp_path):
    with running(kind, 4) as rig:
        admit(rig, crashed := rig.start("kills_itself", losses=1))
        assert rig.kinds([crashed]) == [EndKind.CHILD_DIED]
        culprit, *others = rig.submit(
            rig.job("nothing", losses=1)._replace(id=id_of(crashed)),
            *(rig.job("gate", path=str(tmp_path / "go"), losses=1) for _ in range(2)),
        )
        with rig.pool.lock:
            rig.pool.jobs.check_turns(rig.pool.host.clock.boot_s() + TURNS_MAX_S)
        for token in others:
            admit(rig, token)
        rig.recorder.wait(lambda recorder: recorder.lost_waiting == 1, "the culprit waits")
        (tmp_path / "go").touch()
        admit(rig, culprit)
        assert rig.kinds([culprit, *others]) == [EndKind.COMPLETED] * 3


def test_without_extra_processes_lost_jobs_run_in_the_pools_own(kind, tmp_path):
    with running(kind, 4, extra_processes=0) as rig:
        tokens, processes = start_blocked(rig, tmp_path, 1, 1, 0)
        last = rig.start("nothing", losses=2)
        (tmp_path / "go").touch()
        admit(rig, last)
        assert rig.kinds([*tokens, last]) == [EndKind.COMPLETED] * 4
        assert set(processes) == {link.pid for link in rig.pool.processes.links} == {processes[0]}


@pytest.mark.ci
def test_pool_goes_on_while_an_extra_process_starts(kind, tmp_path):
    (tmp_path / "app.py").write_text(SLOW_START)
    (tmp_path / "model").touch()
    with running(kind, 2, app=(str(tmp_path / "app.py"),)) as rig:
        rig.run("nothing")
        (tmp_path / "model").unlink()
        lost = rig.start("nothing", losses=1)
        assert rig.run("nothing").kind is EndKind.COMPLETED
        assert not rig.recorder.reserved
        (tmp_path / "model").touch()
        admit(rig, lost)
        assert rig.end(lost).kind is EndKind.COMPLETED


@pytest.mark.ci
def test_a_slot_is_kept_for_the_next_turn_while_an_extra_process_starts(kind, tmp_path):
    (tmp_path / "app.py").write_text(SLOW_START)
    (tmp_path / "model").touch()
    with running(kind, 2, app=(str(tmp_path / "app.py"),)) as rig:
        rig.run("nothing")
        admit(rig, crashed := rig.start("kills_itself", losses=1))
        assert rig.kinds([crashed]) == [EndKind.CHILD_DIED]
        (tmp_path / "model").unlink()
        lost, *long = rig.submit(
            rig.job("nothing", losses=1)._replace(id=id_of(crashed)),
            *(rig.job("gate", path=str(tmp_path / "go")) for _ in range(2)),
        )
        (tmp_path / "model").touch()
        admit(rig, lost)
        assert rig.kinds([lost]) == [EndKind.COMPLETED]
        (tmp_path / "go").touch()
        assert rig.kinds(long) == [EndKind.COMPLETED] * 2


@pytest.mark.ci
def test_lost_job_shares_the_pools_process_if_no_other_can_start(kind, tmp_path):
    (tmp_path / "app.py").write_text(ONE_PROCESS)
    with running(kind, 3, app=(str(tmp_path / "app.py"),)) as rig:
        rig.run("nothing")
        tokens, processes = start_blocked(rig, tmp_path, 1, 0)
        assert processes[0] == processes[1]
        assert rig.recorder.of("child.hook_failed")
        assert rig.pool.readiness().ready == 3
        (tmp_path / "go").touch()
        assert rig.kinds(tokens) == [EndKind.COMPLETED] * 2
