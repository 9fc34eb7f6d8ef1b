"""What happens to a job's keys when it is delayed, retried or throttled."""

from __future__ import annotations

from admission_rig import AdmissionRig

from callboard.core.records import GONE, JobState, KeyLimit
from callboard.core.storage.key_lists import Joined, spec_of
from callboard.core.storage.wait_lists import ADMIT_LATER


def test_delayed_retry_returns_its_keys_and_an_immediate_one_keeps_them():
    rig = AdmissionRig()
    rig.push("a", keys=["k"])
    rig.tell("a", JobState.DELAYED, rig.now_ms)
    rig.push("b", keys=["k"])
    assert rig.began == ["a"]
    due_ms = rig.now_ms + 100
    rig.tell("a", JobState.DELAYED, due_ms)
    rig.settle()
    assert rig.began == ["a", "b"]
    assert rig.lists()[ADMIT_LATER] == ["a"]
    assert rig.admission.next_ms(rig.now_ms) == due_ms
    rig.end("b")
    assert rig.began == ["a", "b"]
    rig.now_ms = due_ms
    rig.settle()
    assert rig.began == ["a", "b", "a"]


def test_retried_job_waits_until_its_outcome_is_processed():
    rig = AdmissionRig(k=KeyLimit(running=2))
    rig.push("a", keys=["k"])
    held = rig.rows["a"]
    rig.rows["a"] = held._replace(list_name=ADMIT_LATER, position=rig.now_ms)
    rig.admission.waiting.join(Joined(1, rig.now_ms, ADMIT_LATER))
    rig.settle()
    assert rig.began == ["a"]
    assert rig.admission.changes.on_change(held, JobState.FAILED, 0, rig.now_ms).list_name == GONE
    rig.settle()
    assert rig.began == ["a", "a"]
    rig.end("a")
    assert rig.admission.empty


def test_throttled_key_holds_back_all_its_jobs():
    rig = AdmissionRig(api=KeyLimit(running=10))
    rig.push("a", keys=["api"])
    until_ms = rig.now_ms + 30_000
    rig.admission.changes.throttled(rig.rows["a"], spec_of(rig.rows["a"].key_spec).keys, until_ms)
    rig.push("b", keys=["api"])
    rig.push("c", keys=["else"])
    assert rig.began == ["a", "c"]
    while "b" not in rig.began:
        rig.wait()
    assert rig.began_ms[-1] == until_ms


def test_a_short_pause_gives_the_key_to_who_waits_for_it():
    rig = AdmissionRig()
    rig.push("a", "b", keys=["k"])
    rig.tell("a", JobState.DELAYED, rig.now_ms + 100)
    rig.settle()
    assert rig.began == ["a", "b"]


def test_feed_items_of_an_ended_pause_take_no_key():
    """The job may be in its next pause, which is not reported yet: it would come before its time."""
    rig = AdmissionRig()
    rig.push("a", "b", keys=["k"])
    rig.tell("a", JobState.DELAYED, rig.now_ms - 1)
    rig.settle()
    assert rig.began == ["a"]
