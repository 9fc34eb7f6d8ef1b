"""Prefetching keeps the promises of rates, several keys, costs and at_most_once."""

from __future__ import annotations

import pytest
from admissionkit import Leader, limited, line_of, stop
from prefetchkit import NAMES, Busy, patient, prefetched, with_leave
from storekit import Rig, job, pools

from callboard.core.kv.values import Change
from callboard.core.limits.start_permits import report_started, return_prefetched_permits, take_permits
from callboard.core.limits.stored_admission import put_flags, read_holders, report_throttle, set_key_limit
from callboard.core.records import ADMITTED, JobState, KeyLimit, NodeInfo, OutcomeKind, QueueLimits
from callboard.core.storage.key_spec import KeySpec, pack_key_spec
from callboard.core.storage.permits import AGAIN_S, promoted
from callboard.reads.key_usage import key_uses

pytestmark = pytest.mark.store_agnostic


def under_a_rate(rig: Rig) -> Busy:
    """Return a key whose six admitted jobs count for a minute, and have taken their permits."""
    busy = Busy(rig, limit=KeyLimit(2, rate=6, per_s=60))
    assert actions(busy, "cdef") == ["starts", "starts", "waits", "waits"]
    return busy


def actions(busy: Busy, job_ids: str) -> list[str]:
    return [busy.leave(one) for one in job_ids]


def with_costs(job_ids: str, cost: int):
    return [job(one, gate=pack_key_spec(KeySpec("q", ("k",), costs=(("k", cost),)))) for one in job_ids]


@pytest.mark.parametrize("is_new_leader", [False, True])
def test_prefetched_jobs_count_against_the_rate_until_a_period_after_their_starts(rig: Rig, *, is_new_leader: bool):
    busy = under_a_rate(rig)
    leader = Leader(rig) if is_new_leader else busy.leader
    leader.settle()
    rig.clock.advance(30)
    busy.hand_over("ce", "df")
    report_started(rig.store, {busy.runs[one].held: 0 for one in "ef"})
    for one in "cdef":
        busy.complete(one)
    assert leader.settle() == 0
    set_key_limit(rig.store, "k", KeyLimit(10, rate=6, per_s=60))
    rig.clock.advance(35)
    assert leader.settle() == 2, "only the first two starts are over a minute old"


def test_a_prefetched_job_gets_a_free_key_although_the_rate_is_used_up(rig: Rig):
    busy = under_a_rate(rig)
    busy.complete("c")
    busy.leader.settle()
    assert actions(busy, "ef") == ["starts", "waits"]


@pytest.mark.parametrize("is_stored", [False, True])
def test_a_job_that_may_have_started_on_a_dead_node_needs_a_new_permit(rig: Rig, *, is_stored: bool):
    busy = under_a_rate(rig)
    if is_stored:
        busy.hand_over("ce")
    busy.replace_node()
    assert actions(busy, "ef") == ["goes back"] * 2


def test_a_key_from_the_leader_is_no_second_permit(rig: Rig):
    busy = under_a_rate(rig)
    busy.complete("c")
    busy.leader.settle()
    rig.end(busy.session)
    busy.session = rig.node("n2")
    busy.take(3)
    assert busy.leave("e") == "goes back"


def test_a_job_that_gets_its_key_while_it_takes_its_permit_starts(rig: Rig):
    busy = Busy(rig, limit=KeyLimit(2, rate=6, per_s=60))
    busy.complete("c")

    class Racing:
        read_entries = rig.store.read_entries

        @staticmethod
        def apply_changes(changes):
            busy.leader.settle()
            return rig.store.apply_changes(changes)

    assert take_permits(Racing(), [busy.runs["e"]]).counted


@pytest.mark.parametrize(("returned", "admitted"), [("ef", 2), ("", 0)])
def test_a_job_that_was_prefetched_in_vain_and_returns_its_permit_uses_no_rate(rig: Rig, returned: str, admitted: int):
    busy = under_a_rate(rig)
    late = [busy.runs[one] for one in "ef"]
    assert len(take_permits(rig.store, late, {one.token for one in late}).refused) == 2
    return_prefetched_permits(rig.store, [busy.runs[one].held for one in returned])
    for one in late:
        rig.succeed(busy.session, one, OutcomeKind.SNOOZED, delay_s=AGAIN_S)
    busy.complete("c")
    busy.complete("d")
    assert busy.leader.settle() == admitted


def test_a_permit_that_is_taken_while_the_leader_gives_the_key_counts(rig: Rig):
    busy = Busy(rig, limit=KeyLimit(2, rate=6, per_s=60))
    (as_read,) = read_holders(rig.store, ["e"])
    assert busy.leave("e") == "waits"
    rig.store.apply_changes([Change([put_flags("e", promoted(as_read.position))])])
    busy.replace_node()
    assert busy.leave("e") == "goes back"
    rig.succeed(busy.session, busy.runs["e"], OutcomeKind.SNOOZED, delay_s=AGAIN_S)
    busy.complete("c")
    busy.complete("d")
    assert busy.leader.settle() == 0


def test_no_job_is_prefetched_beyond_the_rate_of_its_second_key(rig: Rig):
    set_key_limit(rig.store, "tokens", KeyLimit(None, rate=59, per_s=60))
    spec = pack_key_spec(KeySpec("q", ("k", "tokens"), costs=(("tokens", 10),)))
    Busy(rig, [job(one, gate=spec) for one in NAMES])
    assert prefetched(rig) == "e"


@pytest.mark.parametrize(("rate", "action"), [(6, "waits"), (4, "goes back")])
def test_prefetched_jobs_stay_only_if_a_new_rate_has_room_for_them(rig: Rig, rate: int, action: str):
    busy = under_a_rate(rig)
    set_key_limit(rig.store, "k", KeyLimit(2, rate=rate, per_s=60))
    busy.leader.settle()
    assert actions(busy, "ef") == [action] * 2


def test_a_leader_whose_first_round_found_no_node_sees_the_first_one_at_once(rig: Rig):
    leader = Leader(rig)
    leader.settle()
    rig.store.open_session(NodeInfo("n1", "n1"), 5.0, pools("q", capacity=10))
    rig.store.push(patient("a"))
    leader.settle()
    assert list(leader.admission_control._queues.slots) == ["q"]


def with_a_second_key(rig: Rig, running: int) -> Busy:
    set_key_limit(rig.store, "other", KeyLimit(running))
    busy = Busy(rig, patient(*NAMES, keys=("k", "other")))
    assert prefetched(rig) == "ef"
    return busy


def test_a_key_that_all_jobs_share_is_handed_over_too_and_keeps_its_spare_room(rig: Rig):
    busy = with_a_second_key(rig, running=3)
    busy.hand_over("ce")
    busy.complete("c")
    rig.store.push(limited("x", "y", keys=("other",)))
    busy.leader.settle()
    assert sorted(key_uses(rig.store).held["other"]) == ["d", "e", "x"]


def test_handovers_do_not_keep_the_second_key_above_a_lowered_limit(rig: Rig):
    set_key_limit(rig.store, "other", KeyLimit(2))
    busy = Busy(rig, patient(*NAMES, keys=("k", "other")), took_s=1.5)
    set_key_limit(rig.store, "other", KeyLimit(1))
    busy.leader.settle()
    busy.leader.admission_control._admission.prefetch.want("k", 2)
    busy.leader.admission_control._admission.waiting.reopen("k")
    assert busy.leader.settle() == 0


def test_prefetching_pauses_while_jobs_wait_for_the_second_key(rig: Rig):
    busy = with_a_second_key(rig, running=2)
    rig.store.push(limited("x", keys=("other",)))
    busy.hand_over("ce")
    busy.complete("c")
    busy.leader.settle()
    assert prefetched(rig) == "f"


@pytest.mark.parametrize("change", ["stopped", "throttled", "lowered", "rate"])
def test_prefetched_jobs_go_back_when_their_second_key_forbids_their_start(rig: Rig, change: str):
    busy = with_a_second_key(rig, running=3)
    rig.store.push(limited("x", keys=("other",)))
    busy.leader.settle()
    if change == "stopped":
        stop(rig, "other")
    elif change == "throttled":
        report_throttle(rig.store, "x", 30.0)
    else:
        set_key_limit(rig.store, "other", KeyLimit(1) if change == "lowered" else KeyLimit(3, rate=100))
    busy.leader.settle()
    assert actions(busy, "ef") == ["goes back"] * 2


@pytest.mark.parametrize("is_new_leader", [False, True])
def test_a_prefetched_job_holds_the_keys_that_it_cannot_take_over(rig: Rig, *, is_new_leader: bool):
    set_key_limit(rig.store, "user:*", KeyLimit(2))
    busy = Busy(rig, [patient(one, keys=("k", f"user:{one}"))[0] for one in NAMES])
    assert prefetched(rig) == "ef"
    rig.store.push(limited("w", "x", keys=("user:e",)))
    (Leader(rig) if is_new_leader else busy.leader).settle()
    assert rig.state("x") is JobState.WAITING
    held = key_uses(rig.store).held
    assert (sorted(held["k"]), sorted(held["user:e"])) == (["c", "d"], ["e", "w"])


def test_a_job_is_not_prefetched_while_other_jobs_fill_its_second_key(rig: Rig):
    set_key_limit(rig.store, "user:*", KeyLimit(2))
    Busy(rig, [patient(one, keys=("k", f"user:{user}"))[0] for one, user in zip(NAMES, "abceeeghij", strict=True)])
    assert prefetched(rig) == "e"


def test_a_job_that_leaves_its_node_as_it_gets_its_key_keeps_its_place_and_uses_no_rate(rig: Rig):
    busy = Busy(rig, limit=KeyLimit(2, rate=6, per_s=3_600))
    run = busy.runs["e"]
    assert busy.leave("e") == "waits"
    (read_by_leader,) = read_holders(rig.store, ["e"])
    assert take_permits(rig.store, [run], {run.token}).refused
    return_prefetched_permits(rig.store, [run.held])
    rig.store.apply_changes([Change([put_flags("e", promoted(read_by_leader.position))])])
    rig.succeed(busy.session, run, OutcomeKind.SNOOZED, delay_s=AGAIN_S)
    busy.complete("c")
    busy.complete("d")
    busy.leader.settle()
    assert line_of(rig, "e") == ADMITTED


def test_jobs_of_equal_cost_hand_it_over(rig: Rig):
    busy = Busy(rig, with_costs(NAMES, 3), KeyLimit(8))
    assert actions(busy, "cdef") == ["starts", "starts", "waits", "waits"]
    busy.hand_over("ce")
    busy.complete("c")
    busy.leader.settle()
    assert (busy.leave("f"), key_uses(rig.store).view("k").cost) == ("waits", 6)
    assert line_of(rig, "g") == ADMITTED


def test_a_job_with_a_cost_is_prefetched_only_once_it_has_its_serial_keys_turn(rig: Rig):
    specs = [KeySpec("q", ("k",), serial=key, costs=(("k", 2),)) for key in "abcdeeghij"]
    Busy(rig, [job(one, gate=pack_key_spec(spec)) for one, spec in zip(NAMES, specs, strict=True)], KeyLimit(4))
    assert prefetched(rig) == "eg"


def with_mixed_costs(rig: Rig, running: int, costs: str) -> Busy:
    """Return a key whose jobs `a`, `b` and so on cost one digit each."""
    return Busy(rig, [with_costs(one, int(cost))[0] for one, cost in zip(NAMES, costs, strict=True)], KeyLimit(running))


def test_the_leader_gives_out_what_a_cheaper_job_has_left_of_a_share(rig: Rig):
    busy = with_mixed_costs(rig, 6, "3333213333")
    assert prefetched(rig) == "ef"
    busy.hand_over("ce")
    busy.complete("c")
    busy.leader.settle()
    assert (busy.leave("f"), key_uses(rig.store).view("k").cost) == ("starts", 6)


@pytest.mark.parametrize(
    ("waited_s", "holders", "waiting"), [(0.1, "deg", "fhi"), (0.9, "de", "fgh"), (1.2, "de", "fg")]
)
def test_cheaper_jobs_pass_a_prefetched_one_only_for_a_while(rig: Rig, waited_s: float, holders: str, waiting: str):
    busy = with_mixed_costs(rig, 6, "3322232222")
    assert prefetched(rig) == "fg"
    busy.leader.admission_control._admission.prefetch.want("k", 6 if waited_s > 1 else 2)
    rig.clock.advance(waited_s)
    busy.complete("c")
    busy.leader.settle()
    assert (with_leave(rig), prefetched(rig)) == (holders, waiting)


@pytest.mark.parametrize(
    ("costs", "waiting"), [("3333343333", "e"), ("3342122222", "ef"), ("3333433333", ""), ("3342333333", "")]
)
def test_a_job_is_prefetched_only_if_it_could_run_beside_each_holder_and_its_like(rig: Rig, costs: str, waiting: str):
    with_mixed_costs(rig, 6, costs)
    assert prefetched(rig) == waiting


def test_free_capacity_goes_first_to_a_job_that_no_holder_covers(rig: Rig):
    busy = with_mixed_costs(rig, 6, "3321323333")
    assert prefetched(rig) == "fg"
    busy.complete("e")
    busy.leader.settle()
    assert with_leave(rig) == "cdg"


def test_a_job_that_costs_over_half_of_the_limit_passes_no_prefetched_one(rig: Rig):
    prefetch = with_mixed_costs(rig, 6, "3333333333").leader.admission_control._admission.prefetch
    assert [prefetch.goes_first("k", cost, rig.store.store_now_ms()) for cost in (3, 4)] == [False, True]


def test_no_job_passes_one_that_costs_over_half_of_the_limit(rig: Rig):
    busy = with_mixed_costs(rig, 6, "3342411111")
    busy.complete("d")
    busy.leader.settle()
    assert (with_leave(rig), prefetched(rig)) == ("c", "")
    busy.complete("c")
    busy.leader.settle()
    assert with_leave(rig) == "efg"


@pytest.mark.parametrize("rate", [None, 100])
@pytest.mark.parametrize("cause", ["stopped", "throttled", "overdue"])
def test_an_at_most_once_job_never_starts_without_its_key(rig: Rig, cause: str, rate: int | None):
    busy = Busy(rig, limited(*NAMES, at_most_once=True), KeyLimit(2, rate))
    assert actions(busy, "ce") == ["starts", "waits"]
    if cause == "stopped":
        stop(rig)
    elif cause == "throttled":
        report_throttle(rig.store, "c", 30.0)
    else:
        take_permits(rig.store, [busy.runs["e"]], {busy.runs["e"].token})
    busy.leader.settle()
    assert busy.leave("e") == "goes back"


def test_a_prefetched_at_most_once_job_survives_its_node(rig: Rig):
    busy = Busy(rig, limited(*NAMES, at_most_once=True), KeyLimit(2, rate=100))
    assert busy.leave("e") == "waits"
    busy.replace_node()
    assert actions(busy, "ce") == ["starts", "waits"]


@pytest.mark.parametrize(("waited_s", "jobs"), [(0, "cd"), (5, "")])
def test_no_job_is_prefetched_past_a_less_urgent_one_that_has_aged(rig: Rig, waited_s: int, jobs: str):
    rig.store.set_limits("q", QueueLimits(aging_s=1.0))
    set_key_limit(rig.store, "k", KeyLimit(2))
    session, leader = rig.node(capacity=2), Leader(rig)
    rig.store.push(patient("a", "b"))
    rig.run(session, leader.settle())
    rig.store.push([job(f"plain{n}", priority=-1) for n in range(3)])
    rig.clock.advance(waited_s)
    rig.store.push(patient(*NAMES[2:]))
    leader.settle()
    leader.admission_control._admission.prefetch.want("k", 2)
    leader.admission_control._admission.waiting.reopen("k")
    leader.settle()
    assert prefetched(rig) == jobs
