"""Prefetched jobs take over a key on their node: the limit always holds, and no job is forgotten."""

from __future__ import annotations

from importlib import import_module
from types import SimpleNamespace
from typing import Any

import pytest
from admissionkit import Leader, line_of, stop
from kit import ROOT
from prefetchkit import NAMES, Busy, patient, prefetched, with_leave
from storekit import BOOM, Rig, ids, job

from callboard.core.limits.handover import Handover
from callboard.core.limits.start_permits import hand_over, take_permits
from callboard.core.limits.stored_admission import first_waiters, report_throttle, set_key_limit
from callboard.core.records import JobState, KeyLimit, NewJob, OutcomeKind
from callboard.core.storage.key_lists import KEY
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec
from callboard.core.storage.permits import AGAIN_S
from callboard.monitoring.why import reason_of
from callboard.reads.key_usage import key_uses

pytestmark = pytest.mark.store_agnostic

S = JobState


def test_brief_jobs_cause_as_many_more_to_be_prefetched(rig: Rig):
    busy = Busy(rig)
    assert [busy.leave(one) for one in "cdef"] == ["starts", "starts", "waits", "waits"]
    assert line_of(rig, "g") == f"{KEY}k"
    view = key_uses(rig.store).view("k")
    assert (view.running, view.waiting) == (2, 4)


@pytest.mark.parametrize("leader", ["the same", "a new one"])
def test_transferred_key_is_given_to_nobody_else(rig: Rig, leader: str):
    busy = Busy(rig)
    busy.hand_over("cf")
    assert key_uses(rig.store).view("k").running == 2, "the giver's end is not told yet"
    busy.complete("c")
    (busy.leader if leader == "the same" else Leader(rig)).settle()
    assert (with_leave(rig), busy.leave("e")) == ("df", "waits")
    assert prefetched(rig) == ("egh" if leader == "the same" else "e")


@pytest.mark.parametrize(("took_s", "wanted"), [(0.1, "ghij"), (0.9, "gh")])
def test_only_very_brief_jobs_get_several_prefetched_for_each_holder(rig: Rig, took_s: float, wanted: str):
    busy = Busy(rig, took_s=took_s)
    rig.clock.advance(took_s)
    busy.hand_over("ce", "df")
    busy.complete("c")
    busy.complete("d")
    busy.leader.settle()
    assert prefetched(rig) == wanted


@pytest.mark.parametrize("kind", [OutcomeKind.COMPLETED, OutcomeKind.FAILED, OutcomeKind.RETRY])
def test_untransferred_key_goes_to_the_oldest_prefetched_job(rig: Rig, kind: OutcomeKind):
    busy = Busy(rig)
    error = None if kind is OutcomeKind.COMPLETED else BOOM
    rig.succeed(busy.session, busy.runs["c"], kind, error=error, delay_s=1.0 * (kind is OutcomeKind.RETRY))
    busy.leader.settle()
    assert (with_leave(rig), busy.leave("e"), busy.leave("f")) == ("de", "starts", "waits")


def test_a_node_that_dies_after_a_handover_leaves_no_more_with_leave_than_the_key_lets(rig: Rig):
    busy = Busy(rig)
    busy.hand_over("ce")
    busy.replace_node()
    assert [busy.leave(one) for one in "cdef"] == ["goes back", "starts", "starts", "waits"]


def test_handover_repeated_with_the_next_leaves_one_permit(rig: Rig):
    busy = Busy(rig)
    busy.hand_over("ce")  # its answer is lost
    busy.hand_over("ce", "ef")
    assert with_leave(rig) == "df"


def test_a_handover_that_comes_after_its_session_has_ended_does_nothing(rig: Rig):
    busy = Busy(rig)
    rig.end(busy.session)
    busy.hand_over("ce")
    assert (with_leave(rig), prefetched(rig)) == ("cd", "ef")


def test_handover_is_recorded_despite_concurrent_writes(rig: Rig):
    busy = Busy(rig)
    races = [lambda: stop(rig)]

    class Racing:
        read_entries = rig.store.read_entries

        @staticmethod
        def apply_changes(changes: Any) -> Any:
            if races:
                races.pop()()
            return rig.store.apply_changes(changes)

    hand_over(Racing(), [Handover(busy.runs["c"].held, busy.runs["e"].held)])
    assert with_leave(rig) == "", "the stop is not undone"
    assert "c" not in key_uses(rig.store).held["k"]


def test_job_prefetched_in_vain_heads_its_wait_list_and_ends_prefetching(rig: Rig):
    busy = Busy(rig)
    late = [busy.runs[one] for one in "ef"]
    assert len(take_permits(rig.store, late, {one.token for one in late}).refused) == 2
    for one in late:
        rig.succeed(busy.session, one, OutcomeKind.SNOOZED, delay_s=AGAIN_S)
    assert busy.leader.settle() == 0
    assert [row.id for row in first_waiters(rig.store, f"{KEY}k", 3)] == ["e", "f", "g"]
    assert rig.record("e").attempts == 0


def test_stop_holds_for_prefetched_jobs_once_the_command_returns(rig: Rig):
    busy = Busy(rig)
    stop(rig)
    assert [busy.leave(one) for one in "ef"] == ["goes back"] * 2


@pytest.mark.parametrize("what", [KeyLimit(1), KeyLimit(0), KeyLimit(2, rate=100), "throttled"], ids=str)
def test_prefetched_jobs_are_requeued_when_their_key_forbids_prefetching(rig: Rig, what: KeyLimit | str):
    busy = Busy(rig)
    if isinstance(what, str):
        report_throttle(rig.store, "c", 30.0)
    else:
        set_key_limit(rig.store, "k", what)
    assert busy.leader.settle() == 0
    assert [busy.leave(one) for one in "ef"] == ["goes back"] * 2


def test_unchanged_limits_keep_prefetched_jobs(rig: Rig):
    busy = Busy(rig)
    set_key_limit(rig.store, "k", KeyLimit(2))
    busy.leader.settle()
    assert prefetched(rig) == "ef"


def test_a_lower_limit_is_reached_though_jobs_are_brief(rig: Rig):
    """Prefetched jobs would keep up the number that runs."""
    busy = Busy(rig, limit=KeyLimit(4), jobs=patient(*NAMES, *"klmnopqrstuvwxyz"))
    set_key_limit(rig.store, "k", KeyLimit(2))
    busy.leader.settle()
    assert {busy.leave(one) for one in "ijkl"} == {"goes back"}
    busy.complete("e")
    assert busy.leader.settle() == 0


def test_a_new_leader_sends_back_what_is_stored_as_prefetched_under_a_limit_of_one(rig: Rig, monkeypatch):
    with monkeypatch.context() as as_before:
        as_before.setattr("callboard.core.limits.prefetch_rules.PrefetchRules.is_exclusive", lambda *_: False)
        busy = Busy(rig, limit=KeyLimit(1))
    assert (with_leave(rig), prefetched(rig)) == ("b", "c")
    leader = Leader(rig)
    leader.settle()
    assert busy.leave("c") == "goes back"
    busy.complete("b")
    assert leader.settle() == 0, "no job passes it on its way"
    rig.succeed(busy.session, busy.runs["c"], OutcomeKind.SNOOZED, delay_s=AGAIN_S)
    leader.settle()
    assert with_leave(rig) == "c"


NONE: dict[str, dict[str, Any]] = {
    "jobs are not brief": {"took_s": 1.5},
    "one runs at a time": {"limit": KeyLimit(1)},
    "each has a lock of its own too": {"jobs": [patient(one, keys=("k", f"user:{one}"))[0] for one in NAMES]},
    "its rate is used up": {"limit": KeyLimit(2, rate=4, per_s=60)},
}


@pytest.mark.parametrize("where", NONE)
def test_ineligible_key_gets_no_prefetched_jobs(rig: Rig, where: str):
    set_key_limit(rig.store, "wide", KeyLimit(10))
    busy = Busy(rig, **NONE[where])
    assert busy.runs
    assert prefetched(rig) == ""


@pytest.mark.ci
@pytest.mark.commit("sealed")
@pytest.mark.parametrize(
    "other",
    [
        job("x", gate=pack_key_spec(KeySpec("q", ("k",)))),
        job("x", gate=pack_key_spec(KeySpec("q", ("k",), Tenant("small")))),
        *patient("x", keys=("a key", "k")),
        job("x", gate=pack_key_spec(KeySpec("q", ("k",), costs=(("k", 2),)))),
    ],
    ids=["in their line", "of a tenant", "with two keys", "with a cost"],
)
def test_job_of_another_kind_is_not_starved(rig: Rig, other: NewJob):
    many = [f"j{number:02}" for number in range(30)]
    busy = Busy(rig, [*patient(*many[:8]), other, *patient(*many[8:])])
    running, waiting = many[2:4], many[4:6]
    while rig.state("x") is S.WAITING:
        giver = running.pop(0)
        if waiting:
            busy.hand_over((giver, waiting[0]))
            running.append(waiting.pop(0))
        busy.complete(giver)
        before = set(busy.runs)
        busy.take(busy.leader.settle())
        for one in ids(run for run in busy.runs.values() if run.id not in before):
            (running if busy.leave(one) == "starts" else waiting).append(one)
    assert max(set(busy.runs) - {"x", *waiting}) <= "j14", "only the prefetched jobs of one refill pass it"


def test_why_names_the_key_that_a_prefetched_job_waits_for(rig: Rig):
    Busy(rig)
    client = SimpleNamespace(store=rig.store, living=rig.store.sessions, _keys=None)
    holder, waiter = (reason_of(client, rig.store.job(job_id)) for job_id in "ce")
    assert "prefetched for key k, and starts when a job that holds that key ends" in waiter.sentence
    assert "key k" not in holder.sentence


def test_the_fault_tests_take_no_job_of_a_key_for_finished(rig: Rig, monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "tests" / "faults")
    monkeypatch.setattr("callboard.connect", lambda _: SimpleNamespace(store=rig.store))
    view = import_module("faultview").StoreView("")
    rig.store.push(patient("x", keys=("other",)))
    assert view.unfinished() == 1, "before the leader has seen it"
    rig.store.cancel("x")
    Busy(rig)
    assert view.unfinished() == 8, "two hold the key, two are successors, and four wait for it"


def test_the_wait_for_a_handover_does_not_make_a_brief_job_count_as_long(rig: Rig):
    busy = Busy(rig, took_s=0.85)
    for handovers in (("ce", "df"), ("eg", "fh")):
        rig.clock.advance(0.85)
        busy.hand_over(*handovers)
        for giver, _ in handovers:
            busy.complete(giver)
        busy.take(busy.leader.settle())
    assert prefetched(rig) == "ij"


def wanted(busy: Busy) -> int:
    return busy.leader.admission_control._admission.prefetch.wanted("k")


@pytest.mark.parametrize(("handovers", "target"), [(["ce"], 3), ([], 1)])
def test_a_retry_counts_for_prefetching_only_if_it_has_handed_its_key_over(rig: Rig, handovers: list[str], target: int):
    busy = Busy(rig)
    busy.hand_over(*handovers)
    rig.succeed(busy.session, busy.runs["c"], OutcomeKind.RETRY, error=BOOM, delay_s=1.0)
    busy.leader.settle()
    assert (with_leave(rig), wanted(busy)) == ("de", target)


def test_a_retry_that_is_due_before_the_leader_has_seen_its_handover_does_not_start(rig: Rig):
    busy = Busy(rig)
    busy.hand_over("ce")
    rig.succeed(busy.session, busy.runs["c"], OutcomeKind.RETRY, error=BOOM, delay_s=0.1)
    rig.clock.advance(0.2)
    rig.store.promote_due(rig.epoch, 10)
    busy.take(1)
    assert (busy.runs["c"].attempt, busy.leave("c")) == (2, "goes back")


def test_one_job_that_was_prefetched_in_vain_does_not_end_prefetching(rig: Rig):
    busy = Busy(rig)
    take_permits(rig.store, [busy.runs["e"]], {busy.runs["e"].token})
    rig.succeed(busy.session, busy.runs["e"], OutcomeKind.SNOOZED, delay_s=AGAIN_S)
    busy.leader.settle()
    assert wanted(busy) == 1


def test_prefetching_begins_although_no_job_has_completed_yet(rig: Rig):
    busy = Busy(rig, took_s=1.5)
    rig.succeed(busy.session, busy.runs["c"], OutcomeKind.RETRY, error=BOOM, delay_s=60.0)
    busy.leader.settle()
    assert prefetched(rig) == "f"
