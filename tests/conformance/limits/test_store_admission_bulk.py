"""Many jobs with keys, steps or a workflow take shorter paths through a store. They end up as single jobs do."""

from __future__ import annotations

import threading
from contextlib import closing

import pytest
from notificationkit import await_end
from storekit import BOOM, Rig, job

from callboard.core.kv.values import Change, Move
from callboard.core.lifecycle import Event
from callboard.core.records import Assignment, JobState, Outcome, OutcomeKind, Plan
from callboard.core.storage.key_lists import KEY
from callboard.core.storage.key_spec import KeySpec, pack_key_spec

USUAL = 8
LINE = f"{KEY}k"
KEY_SPEC = pack_key_spec(KeySpec("q", ("k",)))


def seen(rig: Rig, side: str, names) -> tuple[object, ...]:
    """All that can be read of one side's jobs, without what tells the sides apart."""
    records = [rig.record(side + name)._replace(id=name, ref=0, token=None, history=(), unique=None) for name in names]
    feed = [
        (one.job_id.replace(side, ""), one.state, one.data)
        for one in rig.store.read_entries([], feed_max=1_000).feed
        if side in one.job_id
    ]
    return records, feed


def both(rig: Rig, names, operation) -> None:
    """Act on the jobs of one side together and on those of the other singly, and expect the same."""
    assert operation([f"bulk-{name}" for name in names]) == sum(operation([f"lone-{name}"]) for name in names)
    assert seen(rig, "bulk-", names) == seen(rig, "lone-", names)


def push(rig: Rig, kinds) -> None:
    rig.store.push(
        [
            job(side + name, **{key: side if key == "unique" else value for key, value in options.items()})
            for side in ("bulk-", "lone-")
            for name, options in kinds.items()
        ]
    )


@pytest.mark.ci
@pytest.mark.commit("sqlite")
def test_many_jobs_are_released_as_single_ones_are(rig: Rig):
    keyed = {"gate": KEY_SPEC}
    kinds = {
        **{f"k{n}": {**keyed, "priority": n % 3} for n in range(USUAL)},
        **{f"f~s{n}": {"waits": True} for n in range(USUAL)},
        "f~keyed": {**keyed, "waits": True},
        "f~later": {"waits": True},
        "expires": {**keyed, "expires_s": 9.0},
        "elsewhere": {"gate": pack_key_spec(KeySpec("q", ("other",)))},
        "ready": {},
        "back": keyed,
        "early": keyed,
        "awaited": keyed,
        "awaited-back": keyed,
        "f~expires": {"waits": True, "expires_s": 9.0},
    }
    push(rig, kinds)
    rig.clock.advance(5)
    pushed_ms = rig.record("bulk-early").pushed_ms
    for side in ("bulk-", "lone-"):  # a job with a history
        for job_id in (f"{side}back", f"{side}awaited-back"):
            rig.store.apply_changes([Change(moves=[Move(job_id, Event.ADMIT, leaves=LINE)])])
            rig.store.apply_changes([Change(moves=[Move(job_id, Event.REQUEUE, list_name=LINE, position=1)])])
        rig.store.await_end(f"{side}awaited")
        rig.store.await_end(f"{side}awaited-back")

    def move(job_id):
        if "~" in job_id:
            return Move(job_id, Event.BEGIN, 2.0 if "later" in job_id else 0.0, needed=True)
        return Move(job_id, Event.ADMIT, needed=True, leaves=LINE, position=pushed_ms - 7 if "early" in job_id else 0)

    def release(ids):
        # With an owner, Redis loads the job whole.
        applied = rig.store.apply_changes(
            [Change(moves=[move(job_id)], owner=job_id * (len(ids) == 1)) for job_id in ids], rig.epoch
        )
        assert applied.done == tuple(not job_id.endswith(("elsewhere", "ready")) for job_id in ids)
        return applied.ready

    both(rig, list(kinds), release)
    counts = rig.counts()
    assert (counts.ready, counts.delayed) == (2 * (2 * USUAL + 7), 6)
    order = [one.id for one in rig.get(rig.node(capacity=100), counts.ready)]
    assert len(order) == counts.ready
    assert [one[5:] for one in order if "bulk" in one] == [one[5:] for one in order if "lone" in one]


def test_awaited_jobs_are_admitted_and_assigned_in_one_write_and_notify_their_ends(rig: Rig):
    session = rig.node()
    rig.store.push([job(job_id, gate=KEY_SPEC) for job_id in "abc"])
    ears = {job_id: await_end(rig, job_id)[0] for job_id in "ac"}
    rig.clock.advance(5)
    changes = (Change(moves=[Move(job_id, Event.ADMIT, leaves=LINE) for job_id in "abc"]),)
    plan = Plan((Assignment(session, "q", "q", 2),), changes=changes)
    taken = list(rig.store.assign(rig.epoch, plan, session).taken)
    assert [rig.state(job_id) for job_id in "abc"] == [JobState.RUNNING, JobState.RUNNING, JobState.READY]
    assert len({rig.record(job_id).due_ms for job_id in "abc"}) == 1
    taken += rig.run(session, 1)
    assert [one.id for one in taken] == ["a", "b", "c"]
    for one in taken:
        rig.succeed(session, one)
    assert all(ear.wait_notified() for ear in ears.values())
    assert (rig.counts().ready, rig.counts().running) == (0, 0)


def test_an_awaited_job_that_has_slept_is_admitted_as_one_that_is_not_awaited(rig: Rig):
    session, ids = rig.node(), ["new", "plain", "awaited"]
    rig.store.push([job(job_id, gate=KEY_SPEC) for job_id in ids])
    rig.store.await_end("awaited")
    rig.store.apply_changes([Change(moves=[Move(job_id, Event.ADMIT, leaves=LINE) for job_id in ids[1:]])])
    for one in rig.run(session, 2):
        rig.succeed(session, one, OutcomeKind.ASLEEP, delay_s=60.0)
    rig.store.apply_changes([Change(moves=[Move(one, Event.REQUEUE, list_name=LINE, position=1) for one in ids[1:]])])
    rig.store.apply_changes([Change(moves=[Move(job_id, Event.ADMIT, leaves=LINE) for job_id in ids])])
    assert [one.id for one in rig.run(session, 3)] == ["plain", "awaited", "new"]


@pytest.mark.ci
@pytest.mark.parametrize("odd", ["awaited", "unique", "failed", "hook"])
def test_many_jobs_complete_as_single_ones_do(rig: Rig, odd):
    kinds = {
        **{f"k{n}": {"gate": KEY_SPEC} for n in range(USUAL)},
        "f~step": {},
        "f~keyed": {"gate": KEY_SPEC, "waits": True},
        "no-result": {"gate": KEY_SPEC, "result_ttl_s": 0.0},
        "retried": {},
        "steps": {},
        "odd": {"gate": KEY_SPEC, "has_failed_hook": odd == "hook", **({"unique": ""} if odd == "unique" else {})},
        "last": {"gate": KEY_SPEC},
    }
    push(rig, kinds)
    ids, session = [side + name for side in ("bulk-", "lone-") for name in kinds], rig.node(capacity=100)
    rig.store.apply_changes([Change(moves=[Move(job_id, Event.BEGIN) for job_id in ids if "f~keyed" in job_id])])
    rig.clock.advance(1)
    rig.store.apply_changes(
        [Change(moves=[Move(job_id, Event.ADMIT, leaves=rig.record(job_id).list_name or "") for job_id in ids])]
    )
    running = {one.id: one for one in rig.run(session, len(ids))}
    for side in ("bulk-", "lone-"):
        assert rig.store.remember(f"{side}steps", running[f"{side}steps"].token, b"\x80")
        rig.succeed(session, running[f"{side}retried"], OutcomeKind.RETRY, error=BOOM)
        running[f"{side}retried"] = rig.run_one(session)
        if odd == "hook":
            rig.succeed(session, running[f"{side}odd"], OutcomeKind.FAILED, error=BOOM)
            running[f"{side}odd"] = rig.run_one(session)
        if odd == "awaited":
            rig.store.await_end(f"{side}odd")
    rig.clock.advance(1)

    def outcome(job_id):
        if odd == "failed" and "odd" in job_id:
            return Outcome(running[job_id].held, OutcomeKind.FAILED, error=BOOM)
        return Outcome(running[job_id].held, OutcomeKind.COMPLETED, result=None if "k0" in job_id else b"\x07")

    def finish(some):
        first, again = (rig.store.finish(session, list(map(outcome, some))) for _ in range(2))
        assert (first.stale, again.stale) == ((), ())
        return first.applied

    with closing(rig.store.listen("job-bulk-odd", (notified := threading.Event()).set)):
        both(rig, list(kinds), finish)
        assert odd != "awaited" or notified.wait(30)
    assert (rig.record("bulk-retried").attempts, rig.record("bulk-retried").error) == (2, None)
    assert (rig.record("bulk-k1").attempts, rig.record("bulk-k1").result) == (1, b"\x07")
    assert rig.state("bulk-odd") is (JobState.FAILED if odd in {"failed", "hook"} else JobState.COMPLETED)
    assert rig.counts().running == 0
    assert rig.store.push([job("next", unique="bulk-")]).ids == ("next",)


def test_keyed_jobs_without_results_report_their_ends(rig: Rig):
    ids = [f"k{n}" for n in range(USUAL)]
    rig.store.push([job(job_id, gate=KEY_SPEC) for job_id in ids])
    rig.store.apply_changes([Change(moves=[Move(job_id, Event.ADMIT, leaves=LINE) for job_id in ids])])
    session = rig.node()
    jobs = rig.run(session, USUAL)
    late = Outcome(jobs[0].held._replace(token=jobs[0].token._replace(seq=1 << 30)), OutcomeKind.COMPLETED)
    receipt = rig.store.finish(session, [*(Outcome(one.held, OutcomeKind.COMPLETED) for one in jobs[1:]), late])
    assert receipt.stale == (late.held,)
    assert [one.job_id for one in rig.store.read_entries([], feed_max=99).feed if one.state is JobState.COMPLETED] == [
        f"~{one.id}" for one in jobs[1:]
    ]
    assert (rig.state(jobs[0].id), rig.counts().running) == (JobState.RUNNING, 1)
