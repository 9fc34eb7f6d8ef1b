"""A status counts only started jobs as running, not prefetched ones."""

from __future__ import annotations

from msgspec import structs

from callboard.core.messages import NodeStatus
from callboard.core.records import (
    FenceView,
    JobRecord,
    JobState,
    NodeInfo,
    PoolReport,
    PoolView,
    QueueCounts,
    QueueShare,
    SessionId,
    SessionView,
    UnroutableJobs,
)
from callboard.reads.status import RUNNING_MAX, Status, status_of

POOL = PoolReport("emails", (QueueShare("emails"), QueueShare("texts")), 2, 9)


def row(job_id: str, queue: str, node: str) -> JobRecord:
    return JobRecord(
        job_id, "send", queue, JobState.RUNNING, 0, 0, 0, None, 0, 0, None, None, node, b"", None, started_ms=1
    )


def node_status(node: str, *running: str) -> NodeStatus:
    runs = tuple((job_id, "send", "emails", 7, 1.0) for job_id in running)
    return NodeStatus(node, f"boot-{node}", 1, leading=True, epoch=1, session=1, actors={}, pools=(POOL,), running=runs)


def seen(rows: list[JobRecord], *answers: NodeStatus, running: tuple[int, int]) -> Status:
    """Nodes n1 and n2 live; who answers says what runs there."""
    sessions = [
        SessionView(SessionId(number), NodeInfo(name, f"boot-{name}"), 1, 5.0, (PoolView(POOL, 4),))
        for number, name in enumerate(("n1", "n2"), 1)
    ]
    counts = [
        QueueCounts(queue, 0, 5, 1, number, 0, 0, 0, paused=False)
        for queue, number in zip(("emails", "texts"), running, strict=True)
    ]
    return status_of(
        "memory://",
        FenceView(1, "boot-n1", "c", "b", 1),
        sessions,
        counts,
        rows,
        {answer.boot_id: answer for answer in answers},
        UnroutableJobs(),
    )


def numbers(status: Status) -> list[tuple[int, int]]:
    return [(queue.assigned, queue.running) for queue in status.queues]


ROWS = [row("a", "emails", "n1"), row("b", "emails", "n1"), row("c", "texts", "n1"), row("d", "texts", "n2")]


def test_prefetched_job_is_shown_as_assigned():
    status = seen(ROWS, node_status("n1", "a", "c"), node_status("n2", "d"), running=(2, 2))
    assert numbers(status) == [(2, 1), (1, 2)]
    assert [job.id for job in status.running] == ["a", "c", "d"]
    assert status.jobs.processing_jobs == 6


def test_started_jobs_of_an_unresponsive_node_count_as_running():
    status = seen(ROWS, node_status("n1", "a"), running=(2, 2))
    assert numbers(status) == [(2, 1), (2, 1)]
    assert [(job.id, job.seconds) for job in status.running] == [("a", 1.0), ("d", None)]
    assert numbers(seen([row("d", "texts", "n2")._replace(started_ms=None)], running=(0, 1)))[1] == (2, 0)


def test_short_jobs_that_followed_those_which_the_store_named_keep_their_slots_busy():
    rows = [row("a", "emails", "n1"), row("b", "emails", "n1")]
    shared = node_status("n1", "x", "y")
    own = structs.replace(shared, pools=(PoolReport("emails", (QueueShare("emails"),), 2, 9),))
    assert numbers(seen(rows, own, running=(2, 0)))[0] == (1, 2)
    assert numbers(seen(rows, shared, running=(2, 0)))[0] == (3, 0), "they may be of the pool's other queue"


def test_where_not_all_are_seen_no_more_run_than_there_are_slots():
    rows = [row(f"a{number}", "emails", "n2") for number in range(RUNNING_MAX)]
    assert numbers(seen(rows, running=(5_000, 3))) == [(4_997, 4), (1, 3)]


def alone(held: int, ready: int) -> Status:
    session = SessionView(SessionId(1), NodeInfo("n1", "boot-n1"), 1, 5.0, (PoolView(POOL, held),), isolating=True)
    counts = [QueueCounts("emails", 0, ready, 0, held, 0, 0, 0, paused=False)]
    return status_of("memory://", FenceView(1, "boot-n1", "c", "b", 1), [session], counts, [], {}, UnroutableJobs())


def test_a_node_that_runs_one_job_alone_says_so():
    assert [node.isolating for node in alone(1, 3).nodes] == [True]


def test_a_job_that_others_have_joined_holds_nobody_up():
    assert [node.isolating for node in alone(2, 3).nodes] == [False]
