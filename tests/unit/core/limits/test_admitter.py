"""Waiting jobs are admitted in their order, as far as their keys have room."""

from __future__ import annotations

import pytest
from admission_rig import AdmissionRig

from callboard.core.records import ADMITTED, KeyLimit
from callboard.core.storage.key_lists import KEY


def test_a_key_lets_so_many_run_and_the_others_wait_in_their_order():
    rig = AdmissionRig(stripe=KeyLimit(running=2))
    rig.push(*"abcd", keys=["stripe"])
    rig.push("urgent", keys=["stripe"], priority=5)
    rig.push("other", keys=["mail"])
    assert rig.began == ["a", "b", "other"]
    assert rig.lists()[f"{KEY}stripe"] == ["urgent", "c", "d"]
    rig.end("b")
    rig.end("a")
    assert rig.began[3:] == ["urgent", "c"]


def test_a_key_without_numbers_lets_one_run_and_a_prefix_gives_them():
    rig = AdmissionRig(account_all=KeyLimit(running=2), acc_all=KeyLimit(running=1))
    rig.push("a", "b", "c", keys=["account:7"])
    rig.push("d", "e", keys=["nobody's"])
    assert rig.began == ["a", "b", "d"]


def test_all_its_keys_or_none():
    rig = AdmissionRig()
    rig.push("a", keys=["one"])
    rig.push("ab", keys=["one", "two"])
    rig.push("b", keys=["two"])
    assert rig.began == ["a", "b"], "who waits for one key holds no other"
    rig.end("a")
    assert rig.lists() == {ADMITTED: ["b"], f"{KEY}two": ["ab"]}
    rig.end("b")
    assert rig.began[-1] == "ab"
    rig.push("c", keys=["one"])
    assert rig.began[-1] == "ab"


def test_a_tenants_job_that_lacks_a_key_holds_up_none_of_its_others():
    rig = AdmissionRig()
    rig.push("a", "b", keys=["k"], tenant="acme")
    rig.push("c", tenant="acme")
    assert rig.began == ["a", "c"]


@pytest.mark.parametrize("keys", [{"api": 1}, {"api": 2}, {"api": 1, "db": 1}])
def test_brief_jobs_are_prefetched(keys):
    rig = AdmissionRig(api=KeyLimit(running=2 * keys["api"]), db=KeyLimit(running=10))
    rig.push(*"abcdef", keys=keys)
    rig.end("a")
    assert rig.running() == ["b", "c"]
    assert rig.on_node() == ["d"]
