"""A waiting job is in one wait list, which names its reason. A run's entries are deleted with its job."""

from __future__ import annotations

import pytest
from storekit import BOOM, Rig, held, job

from callboard.core.errors import InvalidArgument
from callboard.core.execution.run_entries import put_steps
from callboard.core.kv.kinds import OF_A_JOB
from callboard.core.kv.values import Change, InList, Move
from callboard.core.leader.unroutable import unroutable_list
from callboard.core.lifecycle import Event
from callboard.core.records import JobState, ListHead, OutcomeKind, Progress
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.key_lists import KEY, TENANT
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec
from callboard.core.storage.wait_lists import ADMIT_LATER, ALONE, FLOW, FOR_ADMISSION, LATER, STEP, state_in

KEYED = pack_key_spec(KeySpec("q", ("k",), None, 0))


def where(rig: Rig, job_id: str) -> tuple[str, int]:
    """Return the job's wait list and due time."""
    found = rig.record(job_id)
    assert not found.list_name or found.state is state_in(found.list_name)
    assert not found.list_name or job_id in [
        one.id for one in rig.store.read_wait_lists([ListHead(found.list_name, 100)]).heads[0]
    ]
    return found.list_name, found.due_ms


def test_a_new_job_stands_in_the_wait_list_of_what_it_waits_for(rig: Rig):
    now_ms = rig.store.store_now_ms()
    rig.store.push(
        [
            job("ready"),
            job("later", delay_s=5.0),
            job("f", name=FLOW_NAME),
            job("f~a", waits=True),
            job("f~b", gate=KEYED),
            job("keyed", gate=KEYED),
            job("both", gate=KEYED, delay_s=5.0),
        ]
    )
    assert {one: where(rig, one) for one in ("ready", "later", "f", "f~a", "f~b", "keyed", "both")} == {
        "ready": ("q", now_ms),
        "later": (LATER, now_ms + 5_000),
        "f": (f"{FLOW}q", 0),
        "f~a": (f"{STEP}q", 0),
        "f~b": (f"{STEP}q", 0),
        "keyed": (f"{KEY}k", 0),
        "both": (ADMIT_LATER, 0),
    }
    assert rig.record("both").position == now_ms + 5_000
    assert {rig.record(one).name for one in ("f~a", "keyed")} == {rig.record("keyed").stored_name} == {"app.work"}


def test_a_job_that_is_held_or_has_ended_stands_in_no_wait_list(rig: Rig):
    rig.push("a")
    now_ms, session = rig.store.store_now_ms(), rig.node()
    found = rig.run_one(session)
    assert where(rig, "a") == ("", now_ms)
    rig.succeed(session, found)
    assert where(rig, "a") == ("", now_ms)
    assert rig.store.read_wait_lists([ListHead("q", 9)]).heads == ((),)


def test_unroutable_and_isolated_jobs_have_their_own_wait_lists(rig: Rig):
    rig.push("unknown", "poison")
    session = rig.node()
    rig.mark_unroutable(session, rig.get_one(session))
    for _ in range(2):
        rig.succeed(session, rig.run_one(session), OutcomeKind.LOST, error=BOOM)
    assert where(rig, "unknown") == (unroutable_list("q", "app.work"), 0)
    assert where(rig, "poison")[0] == f"{ALONE}q"


def test_step_with_keys_requests_admission_once_despite_repeated_starts(rig: Rig):
    rig.store.push([job("f~a", gate=KEYED)])
    begin = [Change(moves=[Move("f~a", Event.BEGIN, 5.0, needed=True)])]
    assert rig.store.apply_changes(begin, rig.epoch).done == (True,)
    assert (rig.record("f~a").list_name, rig.record("f~a").position) == (ADMIT_LATER, rig.store.store_now_ms() + 5_000)
    assert rig.store.apply_changes(begin, rig.epoch).done == (False,)


def test_wait_lists_whose_names_differ_in_a_space_or_a_case_are_not_one(rig: Rig):
    names = ["acme", "Acme", "acme x", "äcme", "a" * 100]
    rig.store.push(
        [job(f"j{n}", gate=pack_key_spec(KeySpec("q", (), Tenant(name), 0))) for n, name in enumerate(names)]
    )
    rig.push("ready")
    found = rig.store.read_wait_lists([ListHead(f"{TENANT}q {name}", 9) for name in names], lengths_of=FOR_ADMISSION)
    assert [[one.id for one in head] for head in found.heads] == [[f"j{n}"] for n in range(len(names))]
    assert found.lengths == {f"{TENANT}q {name}": 1 for name in names}
    assert rig.store.read_wait_lists([]) == ((), {})


def test_requeue_accepts_only_admission_wait_lists(rig: Rig):
    rig.push("a")
    with pytest.raises(InvalidArgument, match="no job can wait for admission"):
        rig.store.apply_changes([Change(moves=[Move("a", Event.REQUEUE, list_name="other")])])
    assert rig.state("a") is JobState.READY


@pytest.mark.ci
@pytest.mark.parametrize("how", ["pruned", "purged", "forgotten"])
@pytest.mark.parametrize("said", ["meanwhile", "at its end"])
def test_run_entries_are_deleted_with_their_job(rig: Rig, how: str, said: str):
    rig.push("a", "other")
    session = rig.node()
    found, other = rig.run(session, 2)
    rig.store.remember("other", other.token, b"done")
    if said == "meanwhile":
        rig.store.remember("a", found.token, b"done")
        rig.store.report_progress(session, [Progress(held(found), 0.5)])
    kind = {"pruned": OutcomeKind.COMPLETED, "purged": OutcomeKind.RETRY, "forgotten": OutcomeKind.FAILED}[how]
    rig.finish(session, found, kind, progress=(0.9, "") if said == "at its end" else None)

    def entries(job_id: str) -> int:
        return sum(map(len, rig.store.read_entries([InList(one, job_id) for one in OF_A_JOB]).entries))

    assert entries("a") == (2 if said == "meanwhile" else 1)
    rig.clock.advance(1.0)
    {
        "pruned": rig.store.prune_finished,
        "purged": lambda: rig.store.purge("q"),
        "forgotten": lambda: rig.store.forget_failed(["a"]),
    }[how]()
    assert (entries("a"), entries("other")) == (0, 1)


def test_only_a_run_writes_its_jobs_entries(rig: Rig):
    with pytest.raises(InvalidArgument, match="whose run must write it"):
        rig.store.apply_changes([Change([put_steps("nobody", b"")])])


def test_a_head_can_begin_at_a_position(rig: Rig):
    rig.store.push([job(job_id, priority=priority) for job_id, priority in zip("abcde", (2, 1, 1, 0, 0), strict=True)])
    second = rig.record("b").position
    asks = [ListHead("q", 3, second), ListHead("q", 1, second + 1), ListHead("q", 1), ListHead("q", 9, 1 << 52)]
    heads = rig.store.read_wait_lists(asks).heads
    assert ["".join(one.id for one in head) for head in heads] == ["bcd", "d", "a", ""]
