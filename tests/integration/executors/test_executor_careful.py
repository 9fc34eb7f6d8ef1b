"""A careful job: a slot is kept free for it, it starts when it is admitted, and nothing waits behind it meanwhile."""

from __future__ import annotations

import os
import signal
import threading

import pytest
from executor_kit import lasting_hosts, lines, pids
from kit import eventually

from callboard.core.execution.runs import EndKind


@pytest.fixture(params=["process", "thread", "asyncio"])
def kind(request):
    return request.param


hosts = lasting_hosts(kill_grace_s=0.5, replace_grace_s=0.5)


@pytest.fixture
def rig(hosts, kind):
    with hosts.running(kind) as made:
        yield made


def careful(rig, name, *, once=False, **arguments):
    (token,) = rig.submit(rig.job(name, **arguments)._replace(doubts=0 if once else 1, at_most_once=once))
    return token


def lost(rig, name, **arguments):
    """A job that has lost a node, and was known to run on it."""
    (token,) = rig.submit(rig.job(name, losses=1, **arguments))
    return token


def reserved(rig, *tokens, times=1):
    rig.recorder.wait(
        lambda recorder: all(recorder.reserved.count(token) >= times for token in tokens), f"{tokens} are poised"
    )


def start_blocked(rig, folder, *, how=careful, name="gate"):
    """A job that says when it has started, and waits."""
    token = how(rig, name, path=str(folder / "go"), started=str(folder / "started"))
    return token, folder / "started", folder / "go"


@pytest.mark.ci
@pytest.mark.parametrize("once", [False, True])
def test_careful_job_starts_only_when_admitted_and_blocks_no_others(rig, tmp_path, once):
    token = careful(rig, "who", once=once, path=str(tmp_path / "ran"))
    reserved(rig, token)
    assert rig.kinds([rig.start("nothing") for _ in range(50)]) == [EndKind.COMPLETED] * 50
    assert lines(tmp_path / "ran") == []
    assert rig.pool.running() == ()
    rig.pool.admit([token])
    assert rig.end(token).kind is EndKind.COMPLETED
    assert len(lines(tmp_path / "ran")) == 1


def test_recall_leaves_suspects_that_wait_for_their_turn(rig):
    first, second = lost(rig, "nothing"), lost(rig, "nothing")
    reserved(rig, first)
    rig.pool.recall()
    rig.pool.admit([first])
    reserved(rig, second)
    rig.pool.admit([second])
    assert rig.kinds([first, second]) == [EndKind.COMPLETED] * 2


def test_several_jobs_are_reserved_at_once_and_the_next_ones_follow(rig):
    first = [careful(rig, "nothing", once=True), careful(rig, "nothing", once=True)]
    third = careful(rig, "nothing", once=True)
    reserved(rig, *first)
    assert third not in rig.recorder.reserved
    rig.pool.admit(first)
    reserved(rig, third)
    rig.pool.admit([third])
    assert rig.kinds([*first, third]) == [EndKind.COMPLETED] * 3


def test_suspect_jobs_are_tried_one_by_one(rig):
    first, second = lost(rig, "nothing"), lost(rig, "nothing")
    reserved(rig, first)
    assert rig.kinds([rig.start("nothing") for _ in range(5)]) == [EndKind.COMPLETED] * 5
    once = careful(rig, "nothing", once=True)
    assert rig.recorder.reserved == [first], "a job that may kill its node starts alone"
    rig.pool.admit([first])
    assert rig.end(first).kind is EndKind.COMPLETED
    reserved(rig, second, once)
    rig.pool.admit([second, once])
    assert rig.kinds([second, once]) == [EndKind.COMPLETED] * 2


def test_jobs_that_a_dead_node_never_started_do_not_take_turns(rig):
    tokens = [careful(rig, "nothing"), careful(rig, "nothing")]
    reserved(rig, *tokens)
    rig.pool.admit(tokens)
    assert rig.kinds(tokens) == [EndKind.COMPLETED] * 2


def test_a_suspect_job_that_goes_on_holds_up_the_next_one_only_for_a_while(rig, tmp_path):
    token, started, go = start_blocked(rig, tmp_path, how=lost)
    reserved(rig, token)
    rig.pool.admit([token])
    eventually(lambda: pids(started), 20, "it runs")
    second = lost(rig, "nothing")
    reserved(rig, second)
    rig.pool.admit([second])
    assert rig.end(second).kind is EndKind.COMPLETED
    go.touch()
    assert rig.end(token).kind is EndKind.COMPLETED


def test_nothing_waits_behind_one_that_runs(rig, tmp_path):
    rig.run("nothing")  # now its name is known to be short, so that many would wait in a worker process
    token, started, go = start_blocked(rig, tmp_path)
    reserved(rig, token)
    rig.pool.admit([token])
    eventually(lambda: pids(started), 20, "it runs")
    others = [rig.start("nothing") for _ in range(100)]
    assert rig.kinds(others) == [EndKind.COMPLETED] * 100
    go.touch()
    assert rig.end(token).kind is EndKind.COMPLETED


def test_careful_job_is_not_reserved_behind_another(rig, tmp_path):
    check_not_reserved_behind_another(rig, tmp_path)


def check_not_reserved_behind_another(rig, tmp_path):
    seen = threading.Event()
    blockers = [start_blocked(rig, tmp_path, how=lambda rig, *a, **k: rig.start(*a, **k))[0] for _ in range(2)]
    eventually(lambda: len(pids(tmp_path / "started")) == 2, 20, "every slot is busy")
    token = careful(rig, "nothing")
    rig.pool.host.io_loop.call(seen.set)  # after its report
    assert seen.wait(10)
    assert token not in rig.recorder.reserved
    (tmp_path / "go").touch()
    assert rig.kinds(blockers) == [EndKind.COMPLETED] * 2
    reserved(rig, token)
    rig.pool.admit([token])
    assert rig.end(token).kind is EndKind.COMPLETED


def test_a_refused_one_never_starts_and_its_slot_is_free_again(rig, tmp_path):
    tokens = [careful(rig, "who", once=True, path=str(tmp_path / "ran")) for _ in range(2)]
    reserved(rig, *tokens)
    rig.pool.admit([], tokens)
    assert rig.kinds(tokens) == [EndKind.NOT_STARTED] * 2
    rig.pool.admit(tokens)  # too late
    assert rig.kinds([rig.start("nothing") for _ in range(5)]) == [EndKind.COMPLETED] * 5
    assert lines(tmp_path / "ran") == []


def test_one_with_losses_keeps_a_process_for_itself(rig, kind):
    (token,) = rig.submit(rig.job("nothing", losses=1)._replace(doubts=1))
    reserved(rig, token)
    others = [rig.start("nothing") for _ in range(4)]
    if kind == "process":
        assert rig.kinds(others) == [EndKind.COMPLETED] * 4
    rig.pool.admit([token])
    assert rig.kinds([token, *others]) == [EndKind.COMPLETED] * 5


def test_careful_job_can_be_cancelled_while_awaiting_its_mark(rig):
    token = careful(rig, "nothing", once=True)
    reserved(rig, token)
    rig.pool.cancel(token)
    assert rig.end(token).kind is EndKind.CANCELLED
    rig.pool.admit([token])
    assert rig.run("nothing").kind is EndKind.COMPLETED


def test_hold_releases_a_reserved_job(rig):
    token = careful(rig, "nothing")
    reserved(rig, token)
    rig.pool.hold()
    assert rig.end(token).kind is EndKind.NOT_STARTED


def test_abandoning_drops_it(rig):
    token = careful(rig, "nothing")
    reserved(rig, token)
    assert rig.pool.abandon() == 1
    rig.pool.admit([token])
    assert rig.run("nothing").kind is EndKind.COMPLETED
    assert token not in rig.recorder.ends


@pytest.mark.ci
def test_reserved_job_is_reported_again_when_its_process_dies(rig, tmp_path):
    other, started, _ = start_blocked(rig, tmp_path, how=lambda rig, *a, **k: rig.start(*a, **k))
    eventually(lambda: pids(started), 20, "the other runs")
    tokens = [careful(rig, "nothing")]
    reserved(rig, *tokens)
    for link in list(rig.pool.processes.links):
        os.kill(link.pid, signal.SIGKILL)
    assert rig.end(other).kind is EndKind.CHILD_DIED
    reserved(rig, *tokens, times=2)
    rig.pool.admit(tokens)
    assert rig.kinds(tokens) == [EndKind.COMPLETED]


@pytest.mark.slow
def test_shrinking_to_nothing_and_growing_again_keeps_it(rig):
    token = careful(rig, "nothing")
    reserved(rig, token)
    rig.pool.resize(0)
    eventually(lambda: not rig.pool.processes.links, 20, "no worker process is left")
    rig.pool.admit([token])  # nothing is kept for it any more
    rig.pool.resize(1)
    reserved(rig, token, times=2)
    rig.pool.admit([token])
    assert rig.end(token).kind is EndKind.COMPLETED
