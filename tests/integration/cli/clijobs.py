"""Failed jobs for commands to show."""

from __future__ import annotations

from contextlib import contextmanager

from callboard.core.records import (
    Assignment,
    Held,
    NewJob,
    NodeInfo,
    Outcome,
    OutcomeKind,
    Plan,
    PoolReport,
    QueueShare,
    TermClaim,
)


def fail_jobs(place, count):
    """Put jobs on the failed list."""
    with running_jobs(place, count) as (store, fail):
        fail(*range(count))
        assert sum(row.failed for row in store.counts()) == count


@contextmanager
def running_jobs(place, count):
    """Jobs f0, f1 and so on that run without a node, and what reports that some of them failed."""
    place.push("boom")
    store = place.client.store
    store.purge("default")
    store.push([NewJob(f"f{n}", "boom", "default", b"\x81\xa1a\x80", max_attempts=1) for n in range(count)])
    epoch = store.begin_term(TermClaim("c", "test", 1, "boot"))
    report = PoolReport("default", (QueueShare("default"),), count, count)
    session = store.open_session(NodeInfo("n", "boot"), 60.0, (report,))
    taken = store.assign(epoch, Plan((Assignment(session, "default", "default", count),)), session).taken
    held = {job.id: Held(job.ref, job.id, job.token) for job in taken}
    yield (
        store,
        lambda *numbers: store.finish(session, [Outcome(held[f"f{number}"], OutcomeKind.FAILED) for number in numbers]),
    )
    store.close_session(session)
