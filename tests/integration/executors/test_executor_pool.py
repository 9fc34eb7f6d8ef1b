"""A pool while it runs: slots, capacity, leases, holding, stopping, abandoning, cancelling."""

from __future__ import annotations

import threading

import pytest
from executor_kit import CLOCK, FAR_S, alive, lasting_hosts, lines, pids, running
from kit import eventually

from callboard.core.errors import InvalidArgument
from callboard.core.execution.process_death import SlotState
from callboard.core.execution.runs import EndKind

KINDS = ["process", "thread", "asyncio"]


@pytest.fixture(params=KINDS)
def kind(request):
    return request.param


hosts = lasting_hosts(kill_grace_s=0.5, replace_grace_s=0.5)


@pytest.fixture
def rig(hosts, kind):
    with hosts.running(kind) as made:
        yield made


@pytest.fixture
def latches(rig, tmp_path):
    return Latches(rig, tmp_path)


class Latches:
    """Jobs that run until they are let go."""

    def __init__(self, rig, folder):
        self.rig, self.folder, self.count = rig, folder, 0
        self.go = folder / "go"

    def start(self, count, name="gate", **options):
        """That many more jobs, once they run."""
        path = self.folder / f"started-{self.count}"
        tokens = [self.rig.start(name, path=str(self.go), started=str(path), **options) for _ in range(count)]
        eventually(lambda: len(pids(path)) == count, 20, f"{count} jobs run")
        self.count += 1
        return tokens

    def wait(self, count, name="gate"):
        """That many jobs, that have to wait."""
        path = self.folder / f"started-{self.count}"
        self.count += 1
        return path, [self.rig.start(name, path=str(self.go), started=str(path)) for _ in range(count)]


@pytest.mark.parametrize("name", ["gate", "gate_async"])
def test_as_many_jobs_run_side_by_side_as_there_are_slots(rig, latches, name):
    tokens = latches.start(2, name)
    path, more = latches.wait(2, name)
    assert {run.token for run in rig.pool.running()} == set(tokens)
    assert all(run.name == name and run.begun and run.started_boot_s <= CLOCK.boot_s() for run in rig.pool.running())
    assert pids(path) == []
    latches.go.touch()
    assert rig.kinds(tokens + more) == [EndKind.COMPLETED] * 4
    assert rig.pool.running() == ()


def test_growing_takes_effect_while_jobs_run(rig, latches):
    first = latches.start(2)
    path, more = latches.wait(3)
    rig.pool.resize(5)
    eventually(lambda: len(pids(path)) == 3, 20, "three more run")
    latches.go.touch()
    assert rig.kinds(first + more) == [EndKind.COMPLETED] * 5


def test_shrinking_interrupts_nothing_and_then_fewer_run(rig, latches):
    rig.pool.resize(4)
    running_jobs = latches.start(4)
    rig.pool.resize(1)
    assert len(rig.pool.running()) == 4
    latches.go.touch()
    assert rig.kinds(running_jobs) == [EndKind.COMPLETED] * 4
    latches.go = latches.folder / "go2"
    first = latches.start(1)
    path, second = latches.wait(1)
    assert [run.token for run in rig.pool.running()] == first
    assert pids(path) == []
    latches.go.touch()
    assert rig.kinds(first + second) == [EndKind.COMPLETED] * 2


def test_running_jobs_stay_visible_after_shrinking_and_growing(rig, latches):
    rig.pool.resize(5)
    (first,) = latches.start(1)
    first_go, latches.go = latches.go, latches.folder / "go2"
    others = latches.start(4)
    rig.pool.resize(2)
    first_go.touch()
    rig.end(first)
    rig.pool.resize(5)
    others += latches.start(1)
    assert {run.token for run in rig.pool.running()} == set(others)
    latches.go.touch()
    assert rig.kinds(others) == [EndKind.COMPLETED] * 5


def test_no_slots_take_nothing_and_some_again_take_what_waited(rig):
    rig.pool.resize(0)
    eventually(lambda: not rig.pool.processes.links, 20, "no worker process is left")
    assert rig.pool.capacity() == 0
    token = rig.start("nothing")
    assert rig.pool.running() == ()
    rig.pool.resize(1)
    assert rig.end(token).kind == EndKind.COMPLETED


def test_slots_are_bounded(rig):
    with pytest.raises(InvalidArgument):
        rig.pool.resize(1_001)
    with pytest.raises(InvalidArgument):
        rig.pool.resize(-1)


@pytest.mark.ci
def test_the_capacity_grows_with_fast_jobs_and_is_the_slots_with_slow_ones(kind, tmp_path):
    with running(kind, slots=2) as rig:
        eventually(lambda: rig.pool.capacity() == 2, 30, "both slots are ready")
        name, most = "nothing_async" if kind == "asyncio" else "nothing", 0
        for _ in range(200):  # on a machine that is busy elsewhere a job that does nothing takes long now and then
            rig.kinds(rig.submit(*(rig.job(name) for _ in range(50))))
            most = max(most, rig.pool.capacity())
            if most > 50:
                break
        assert most > 50
        go, started = tmp_path / "go", tmp_path / "started"
        token = rig.start("gate", path=str(go), started=str(started))
        eventually(lambda: pids(started), 20, "it runs")
        threading.Timer(0.3, go.touch).start()
        rig.end(token)
        eventually(lambda: rig.pool.capacity() == 2, 5, "the average has risen")


@pytest.mark.slow
def test_thousands_of_jobs_in_one_call_each_end_once(rig):
    tokens = rig.submit(*(rig.job("nothing") for _ in range(3_000)))
    assert rig.kinds(tokens) == [EndKind.COMPLETED] * 3_000


def test_large_bodies_pass_through(rig, tmp_path):
    path = tmp_path / "sizes"
    tokens = rig.submit(*(rig.job("two_arguments", a="x" * 900_000) for _ in range(20)))
    tokens += rig.submit(rig.job("record", path=str(path), text="small"))
    assert rig.kinds(tokens) == [EndKind.COMPLETED] * 21


def test_no_job_waits_in_a_process_behind_one_that_takes_unexpectedly_long(rig, latches):
    """Names that were fast are queued; when one of them is slow the others run elsewhere, at once."""
    for _ in range(5):
        rig.run("usually_fast")
        rig.run("nothing")
    slow = rig.job("usually_fast", path=str(latches.go))
    tokens = rig.submit(slow, *(rig.job("nothing") for _ in range(100)))
    assert rig.kinds(tokens[1:]) == [EndKind.COMPLETED] * 100
    assert tokens[0] not in rig.recorder.ends
    latches.go.touch()
    assert rig.end(tokens[0]).kind == EndKind.COMPLETED


def test_nothing_starts_once_the_lease_has_passed(rig, tmp_path):
    path = tmp_path / "ran"
    rig.pool.set_lease(CLOCK.boot_s() - 0.001)
    tokens = rig.submit(*(rig.job("record", path=str(path), text="x") for _ in range(20)))
    assert rig.kinds(tokens) == [EndKind.NOT_STARTED] * 20
    assert lines(path) == []
    rig.pool.set_lease(FAR_S)
    assert rig.run("record", path=str(path), text="y").kind == EndKind.COMPLETED


@pytest.mark.ci
def test_before_the_first_lease_nothing_starts(kind):
    with running(kind, lease_s=0.0) as rig:
        assert rig.run("nothing").kind == EndKind.NOT_STARTED


def test_jobs_queued_in_processes_do_not_start_after_the_lease_expires(rig, tmp_path):
    """A node that is stopped or cut off can't reach its worker processes: they check the lease before each job."""
    path = tmp_path / "ran"
    for _ in range(30):
        rig.run("record", path=str(path), text="warm")
    rig.pool.set_lease(CLOCK.boot_s() + 0.02)
    # Together they outlast the lease on any machine.
    tokens = rig.submit(*(rig.job("record", path=str(path), text=str(n), seconds=0.001) for n in range(1_000)))
    eventually(lambda: CLOCK.boot_s() > rig.pool._context.lease_ns / 1e9, 5, "the lease has passed")
    kinds = rig.kinds(tokens)
    ran = [line for line in lines(path) if line != "warm"]
    assert len(ran) == kinds.count(EndKind.COMPLETED) <= 42, "two slots start 21 each within the lease"
    assert kinds.count(EndKind.NOT_STARTED) == 1_000 - len(ran)


def test_hold_starts_nothing_more_and_returns_what_waits(rig, latches):
    first = latches.start(2)
    path, more = latches.wait(5)
    rig.pool.hold()
    assert rig.kinds(more) == [EndKind.NOT_STARTED] * 5
    assert rig.run("nothing").kind == EndKind.NOT_STARTED
    assert rig.pool.capacity() == 0
    latches.go.touch()
    assert rig.kinds(first) == [EndKind.COMPLETED] * 2
    assert pids(path) == []


def test_recall_gives_back_what_waits_and_interrupts_nothing(rig, latches):
    first = latches.start(2)
    path, more = latches.wait(5)
    rig.pool.recall()
    assert rig.kinds(more) == [EndKind.NOT_STARTED] * 5
    latches.go.touch()
    assert rig.kinds(first) == [EndKind.COMPLETED] * 2
    assert pids(path) == []
    assert rig.run("nothing").kind == EndKind.COMPLETED


def test_recall_gives_back_a_suspect_that_waits_for_a_slot(rig, latches):
    """Else a rescued job waits for long ones to end, beside nodes that have nothing to do."""
    first = latches.start(2)
    (rescued,) = rig.submit(rig.job("nothing", losses=1))
    rig.pool.recall()
    assert rig.end(rescued, 5.0).kind is EndKind.NOT_STARTED
    latches.go.touch()
    assert rig.kinds(first) == [EndKind.COMPLETED] * 2


def test_hold_takes_back_what_waits_inside_of_processes(rig, latches):
    for _ in range(5):
        rig.run("usually_fast")
    links = rig.pool.processes.links
    eventually(lambda: sum(link.work.slots for link in links if link.ready) == 2, 20, "each of the two has a process")
    blocked = rig.submit(*(rig.job("usually_fast", path=str(latches.go)) for _ in range(2)))
    behind = rig.submit(*(rig.job("usually_fast") for _ in range(50)))
    rig.pool.hold()
    # Jobs that a worker process with free slots has skipped by itself are still being returned.
    left = [state for link in links for state in link.work.states().values() if state != SlotState.PASSED]
    assert len(left) <= 2
    assert SlotState.QUEUED not in left
    assert rig.kinds(behind) == [EndKind.NOT_STARTED] * 50  # while the slots are still taken
    latches.go.touch()
    assert set(rig.kinds(blocked)) <= {EndKind.COMPLETED, EndKind.NOT_STARTED}


def test_stop_waits_for_what_runs(rig, latches):
    tokens = latches.start(2)
    path, more = latches.wait(2)
    threading.Timer(0.3, latches.go.touch).start()
    rig.pool.stop(CLOCK.boot_s() + 20)
    assert [rig.recorder.ends[token].kind for token in tokens] == [EndKind.COMPLETED] * 2
    assert [rig.recorder.ends[token].kind for token in more] == [EndKind.NOT_STARTED] * 2
    assert pids(path) == []
    rig.pool.stop(CLOCK.boot_s())
    assert rig.run("nothing").kind == EndKind.NOT_STARTED


@pytest.mark.parametrize("name", ["gate", "gate_async"])
def test_stop_kills_at_its_deadline_and_reports_only_when_all_are_dead(rig, latches, name):
    tokens = latches.start(2, name)
    worker_pids = {run.child_pid for run in rig.pool.running()}
    start_s = CLOCK.boot_s()
    rig.pool.stop(start_s + 0.3)
    assert 0.3 <= CLOCK.boot_s() - start_s < 10
    assert [rig.recorder.ends[token].kind for token in tokens] == [EndKind.INTERRUPTED] * 2
    assert rig.recorder.ends[tokens[0]].error.kind == "Interrupted"
    assert not any(alive(pid) for pid in worker_pids)


def test_a_second_stop_with_an_earlier_deadline_is_obeyed(rig, latches):
    tokens = latches.start(1)
    patient = threading.Thread(target=rig.pool.stop, args=(CLOCK.boot_s() + 600,))
    patient.start()
    rig.pool.stop(CLOCK.boot_s())
    patient.join(20)
    assert not patient.is_alive()
    assert rig.recorder.ends[tokens[0]].kind == EndKind.INTERRUPTED


def test_abandon_kills_all_reports_no_outcome_and_restarts(rig, latches):
    tokens = latches.start(2)
    path, more = latches.wait(3)
    worker_pids = {run.child_pid for run in rig.pool.running()}
    assert rig.pool.abandon() == 5
    assert not any(alive(pid) for pid in worker_pids)
    assert rig.run("nothing").kind == EndKind.COMPLETED
    latches.go.touch()
    assert pids(path) == []
    assert not set(tokens + more) & set(rig.recorder.ends)


def test_abandon_and_stop_refuse_to_wait_for_their_own_thread(rig):
    refused = []

    def stop_from_callback(_events):
        for method in (rig.pool.abandon, lambda: rig.pool.stop(0.0)):
            try:
                method()
            except RuntimeError as error:
                refused.append(str(error))
        done.set()

    done = threading.Event()
    rig.recorder.on_events = stop_from_callback
    rig.start("prints", text="x")
    assert done.wait(20)
    assert len(set(refused)) == 2  # however many events there were


def test_a_waiting_job_is_cancelled_at_once_and_runs_nowhere(rig, latches):
    first = latches.start(2)
    path, (waiting, other) = latches.wait(2)
    rig.pool.cancel(waiting)
    assert rig.end(waiting).kind == EndKind.CANCELLED
    latches.go.touch()
    assert rig.kinds([*first, other]) == [EndKind.COMPLETED] * 3
    assert len(pids(path)) == 1


@pytest.mark.parametrize("name", ["gate", "gate_async"])
def test_a_running_job_is_cancelled_and_its_neighbour_goes_on(rig, latches, name):
    victim, other = latches.start(2, name)
    rig.pool.cancel(victim)
    assert rig.end(victim).kind == EndKind.CANCELLED
    assert other not in rig.recorder.ends
    latches.go.touch()
    assert rig.end(other).kind == EndKind.COMPLETED


@pytest.mark.parametrize(("name", "cleans_up"), [("hangs", "limit"), ("hangs_async", "CancelledError")])
def test_a_cancelled_job_cleans_up(rig, tmp_path, name, cleans_up):
    path = tmp_path / "seen"
    token = rig.start(name, path=str(path), how="tells")
    eventually(lambda: path.exists() and lines(path), 10, "it runs")
    rig.pool.cancel(token)
    assert rig.end(token).kind == EndKind.CANCELLED
    assert lines(path) == ["begun", cleans_up]


@pytest.mark.linux
@pytest.mark.parametrize("name", ["misses_a_signal", "waits_again_after_signals"])
def test_a_cancelled_job_cleans_up_though_a_signal_does_not_end_its_wait(tmp_path, name):
    path = tmp_path / "seen"
    with running("process", kill_grace_s=10.0) as rig:
        token = rig.start(name, path=str(path))
        eventually(lambda: lines(path), 10, "it runs")
        rig.pool.cancel(token)
        assert rig.end(token).kind == EndKind.CANCELLED
    assert lines(path) == ["begun", "limit"]


def test_a_job_that_will_not_stop_is_cancelled_by_the_death_of_its_process(rig, tmp_path):
    token = rig.start("hangs", path=str(tmp_path / "seen"), how="sleep")
    eventually(rig.pool.running, 10, "it runs")
    rig.pool.cancel(token)
    assert rig.end(token).kind == EndKind.CANCELLED
    assert rig.run("nothing").kind == EndKind.COMPLETED


def test_cancelling_what_has_ended_or_never_was_does_nothing(rig):
    token = rig.start("nothing")
    rig.end(token)
    rig.pool.cancel(token)
    rig.pool.cancel(token._replace(seq=999_999))
    assert rig.run("nothing").kind == EndKind.COMPLETED


@pytest.mark.ci
def test_jobs_waiting_in_a_process_behind_a_cancelled_one_run_once(rig, latches, tmp_path):
    path = tmp_path / "ran"
    for _ in range(10):
        rig.run("usually_fast")
        rig.run("record", path=str(path), text="warm")
    blocked = rig.submit(*(rig.job("usually_fast", path=str(latches.go)) for _ in range(2)))
    others = rig.submit(*(rig.job("record", path=str(path), text=str(n)) for n in range(40)))
    rig.pool.cancel(others[20])
    rig.pool.cancel(blocked[0])
    kinds = dict(zip(others, rig.kinds(others), strict=True))
    assert rig.end(blocked[0]).kind in (EndKind.CANCELLED, EndKind.COMPLETED)
    latches.go.touch()
    assert rig.end(blocked[1]).kind in (EndKind.COMPLETED, EndKind.DISPLACED)
    ran = [line for line in lines(path) if line != "warm"]
    assert len(ran) == len(set(ran)) == sum(kind == EndKind.COMPLETED for kind in kinds.values())
    assert {kind for token, kind in kinds.items() if token != others[20]} <= {EndKind.COMPLETED, EndKind.DISPLACED}


@pytest.mark.slow
def test_the_submitting_thread_sends_a_single_job_to_an_idle_process(rig, monkeypatch):
    rig.run("nothing")  # a worker process is there
    senders, given = [], rig.pool._context.given
    monkeypatch.setattr(rig.pool._context, "given", lambda *sent: (senders.append(threading.get_ident()), given(*sent)))
    assert rig.run("nothing").kind is EndKind.COMPLETED
    assert senders == [threading.get_ident()]
