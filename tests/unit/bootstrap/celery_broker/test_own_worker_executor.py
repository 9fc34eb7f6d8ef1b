"""The executor of Celery's own worker: which jobs it sends, and how it ends those that the worker can't report."""

from __future__ import annotations

import itertools
from types import SimpleNamespace

import pytest

from callboard.celery_broker.executor import CeleryExecutor
from callboard.celery_broker.sidecar_protocol import End, WorkerSpec
from callboard.core.execution.runs import EndKind
from callboard.core.records import AssignedRange, Step, TakenJob, Token


class Rig:
    """An executor with two slots. Jobs are known by their tokens' numbers."""

    def __init__(self):
        self.sent, self.reserved, self.ends = [], [], {}
        self.now_s, self.is_blocked, self.runs = 1.0, False, []
        self.spec = spec = WorkerSpec(1, 2, ["q"], dict.fromkeys(["task", "batch"]), ["batch"], 4, [], {})
        self.executor = CeleryExecutor(
            spec, self.send, itertools.count(1), SimpleNamespace(boot_s=lambda: self.now_s), lambda: None
        )
        self.on_reserved, self.on_readiness = self.reserved.extend, lambda: None
        self.executor.start(self)
        self.executor.set_lease(2.0)

    def send(self, verb, *fields):
        if verb == "run":
            self.sent.append(int(fields[0].job_id))
            self.runs.append(fields[0])
            if not self.is_blocked:
                self.executor.started(fields[0].number)

    def on_ends(self, completed, others):
        for end in (*completed, *others):
            assert end.token[1] not in self.ends
            self.ends[end.token[1]] = getattr(end, "kind", EndKind.COMPLETED).name

    def submit(self, *numbers, name="task", **fields):
        job = TakenJob(
            0, "", None, name, "q", b"", 1, 0, Step.HANDLE, 1, None, None, None, has_failed_hook=True, pushed_ms=0
        )
        self.executor.submit([AssignedRange.of(job._replace(id=str(n), token=Token(1, n), **fields)) for n in numbers])


@pytest.fixture
def rig():
    return Rig()


def test_only_jobs_with_a_slot_are_sent_and_only_those_are_lost(rig):
    rig.submit(4, 3, 2, 1)
    rig.executor.ended(1, End(EndKind.COMPLETED))
    assert rig.sent == [1, 2, 3]
    rig.executor.worker_died()
    assert rig.ends == {1: "COMPLETED", 2: "NEIGHBOUR_DIED", 3: "NEIGHBOUR_DIED", 4: "NOT_STARTED"}


def test_a_reserved_slot_is_kept_from_later_jobs(rig):
    rig.executor.reserve_slots([SimpleNamespace(token=Token(1, 1))])
    rig.submit(2, 3)
    assert rig.sent == [2]
    rig.executor.reserve_slots([])
    assert rig.sent == [2, 3]


def test_a_task_without_acks_late_waits_for_its_start_mark(rig):
    rig.submit(1, 2, 3, at_most_once=True)
    assert (rig.sent, len(rig.reserved)) == ([], 2)
    rig.executor.admit([Token(1, 1)], [Token(1, 2)])
    assert (rig.sent, rig.ends, rig.reserved[-1]) == ([1], {2: "NOT_STARTED"}, Token(1, 3))


def test_nothing_starts_without_a_lease_or_a_definition(rig):
    rig.submit(1, at_most_once=True)
    rig.executor.set_lease(0.5)
    rig.executor.admit(rig.reserved)
    rig.submit(2)
    rig.submit(3, name="other")
    assert (rig.sent, rig.ends) == ([], {1: "NOT_STARTED", 3: "UNKNOWN_JOB"})
    rig.executor.set_lease(2.0)
    assert rig.sent == [2]


def test_a_shutdown_releases_the_runs_that_the_worker_has_not_read(rig):
    rig.is_blocked = True
    rig.submit(1, 2, 3)
    rig.executor.started(1)
    rig.executor.worker_stops()
    assert rig.ends == {2: "NOT_STARTED", 3: "NOT_STARTED"}


def test_abandoned_tasks_keep_their_slots_and_report_nothing(rig):
    rig.submit(1, 2)
    assert rig.executor.abandon() == 2
    rig.submit(3, 4)
    rig.executor.ended(1, End(EndKind.COMPLETED))
    rig.executor.set_available(1)
    assert (rig.sent, rig.ends) == ([1, 2, 3], {})


def test_a_strategys_buffer_has_a_limit_and_is_released_at_a_crash(rig):
    rig.submit(*range(9), name="batch")
    assert len(rig.sent) == rig.executor.capacity(0.0) == 6
    rig.executor.worker_died()
    assert set(rig.ends.values()) == {"NOT_STARTED"}


def test_only_what_the_worker_has_started_runs_and_is_lost(rig):
    rig.is_blocked = True
    rig.submit(1, 2)
    rig.executor.started(1)
    assert [run.job_id for run in rig.executor.running()] == ["1"]
    rig.executor.worker_died()
    assert rig.ends == {1: "NEIGHBOUR_DIED", 2: "NOT_STARTED"}


def test_a_blocked_worker_has_no_jobs_and_no_slots_until_it_answers(rig):
    rig.is_blocked = True
    rig.executor.set_lease(60.0)
    rig.submit(1, 2, 3)
    rig.now_s = 1.9
    rig.executor.started(1)
    rig.now_s = 9.0
    rig.executor.release_overdue(2.5)
    assert rig.ends == {}, "it has started a task within the last second"
    rig.executor.release_overdue(3.0)
    assert rig.ends == {2: "NOT_STARTED", 3: "NOT_STARTED"}
    assert rig.executor.capacity(1.0) == 0
    assert "a task blocks its loop" in rig.executor.readiness().error
    rig.executor.ended(2, End(EndKind.NOT_STARTED))
    rig.submit(4)
    assert [run.accept_within_s for run in rig.runs] == [1, 1, 2]


def test_a_cancelled_queue_keeps_only_its_running_jobs(rig):
    rig.submit(1, 2, 3)
    rig.executor.set_spec(rig.spec._replace(queues=["other"]))
    rig.submit(4)
    assert rig.ends == {3: "NOT_STARTED", 4: "NOT_STARTED"}
    assert rig.executor.capacity(0.0) == 0
