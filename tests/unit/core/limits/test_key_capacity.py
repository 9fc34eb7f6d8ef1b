"""Rates and costs: how much a key lets start, and when."""

from __future__ import annotations

import pytest
from admission_rig import AdmissionRig

from callboard.core.limits.key_capacity import LOOKAHEAD_MS
from callboard.core.records import KeyLimit


@pytest.mark.parametrize("rate", [1, 7, 50])
def test_a_rate_holds_in_each_stretch_of_its_length(rate):
    rig = AdmissionRig(api=KeyLimit(rate=rate, per_s=10.0))
    rig.push(*[f"j{number:03}" for number in range(4 * rate)], keys=["api"])
    while len(rig.began) < 4 * rate:
        rig.report_starts()
        rig.wait()
    instants = rig.began_ms
    for first, last in zip(instants, instants[rate:], strict=False):
        assert last - first >= 10_000
    assert instants[-1] - instants[0] <= 3 * 10_000 * 1.05


def test_a_rate_counts_from_the_start_however_late_that_is():
    rig = AdmissionRig(api=KeyLimit(rate=2, per_s=10.0))
    rig.push("a", "b", "c", keys=["api"])
    assert rig.admission.next_ms(rig.now_ms) is None, "only a change can bring room"
    rig.now_ms += 80_000
    rig.settle()
    rig.report_starts()
    for waited_ms, began in ((9_999, "ab"), (201, "abc")):
        rig.now_ms += waited_ms
        rig.settle()
        assert rig.began == [*began]


def test_cost_above_the_limit_runs_alone_but_not_under_a_limit_of_zero():
    rig = AdmissionRig(gpu=KeyLimit(running=2), shut=KeyLimit(running=0))
    rig.push("never", keys={"shut": 5})
    for job_id, cost in (("a", 1), ("huge", 5), ("b", 1)):
        rig.push(job_id, keys={"gpu": cost})
    for job_id in ("a", "huge", "b"):
        assert rig.running() == [job_id]
        rig.end(job_id)


@pytest.mark.parametrize("period_ms", [10, 50, 125, 250, 333, 1_000, 1_010])
def test_a_rate_has_room_again_just_after_its_period(period_ms):
    rig = AdmissionRig(api=KeyLimit(rate=1, per_s=period_ms / 1000))
    rig.push("first", "second", keys={"api": 1})
    rig.end("first")
    ended_ms = rig.now_ms
    while not rig.running():
        rig.wait()
    assert period_ms < rig.now_ms - ended_ms <= 1.02 * period_ms + 2


def test_a_job_goes_to_its_node_shortly_before_its_rate_has_room():
    rig = AdmissionRig(api=KeyLimit(rate=1, per_s=1.0))
    rig.push("first", "second", keys=["api"])
    rig.end("first")
    assert rig.on_node() == []
    rig.wait()
    admitted_ms = rig.now_ms
    assert (rig.on_node(), rig.running()) == (["second"], [])
    rig.wait()
    assert rig.running() == ["second"]
    assert 0 < rig.now_ms - admitted_ms <= LOOKAHEAD_MS


def test_round_is_due_when_the_first_cost_fits_the_rate():
    rig = AdmissionRig(tokens=KeyLimit(rate=1_000, per_s=100.0))
    for job_id in "abc":
        rig.push(job_id, keys={"tokens": 300})
        rig.end(job_id)
        rig.now_ms += 10_000
    rig.push("costly", keys={"tokens": 700})
    assert rig.admission.next_ms(rig.now_ms) == 1_111_000, "one period after the second start"
    for rig.now_ms, running in ((1_110_999, []), (1_111_000, ["costly"])):
        rig.settle()
        assert rig.running() == running
