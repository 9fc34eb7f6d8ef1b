"""Admission as a whole: what a round reads, and what a new leader goes on from."""

from __future__ import annotations

from collections import Counter

from admission_rig import AdmissionRig

from callboard.core.limits.admission import Admission
from callboard.core.limits.key_capacity import KeyCapacity
from callboard.core.limits.key_turns import ROUND_MAX
from callboard.core.records import ADMITTED, AdmissionView, KeyLimit, KeyRow
from callboard.core.storage.key_lists import KEY


def test_a_new_leader_goes_on_from_what_the_store_has():
    rig = AdmissionRig(k=KeyLimit(running=2, rate=3, per_s=10.0))
    rig.push(*"abcde", keys=["k"])
    rig.report_starts()
    rows = tuple(rig.rows.values())
    view = AdmissionView(
        tuple(row for row in rows if row.list_name == ADMITTED),
        Counter(row.list_name for row in rows if row.list_name),
        (KeyRow("k", KeyLimit(2, 3, 10.0), rig.admission.capacity.spent()["k"]),),
    )
    rig.lead(view)
    rig.settle()
    assert rig.began == ["a", "b"]
    rig.end("a")
    rig.end("b")
    assert rig.began == ["a", "b", "c"], "the rate holds over the change of leaders"


def test_a_round_is_bounded_and_the_next_one_begins_with_the_other_keys():
    admission = Admission(AdmissionView((), {f"{KEY}{n}": 1 for n in range(2 * ROUND_MAX)}, ()))
    first, second = admission.next_lists(0), admission.next_lists(0)
    assert (len(first), len({*first, *second})) == (ROUND_MAX, 2 * ROUND_MAX)


def test_round_skips_keys_that_are_still_full(monkeypatch):
    rig, asked, room = AdmissionRig(), set(), KeyCapacity.room
    for key in "abc":
        rig.push(f"{key}1", f"{key}2", keys=[key])
    monkeypatch.setattr(KeyCapacity, "room", lambda self, key, now_ms: asked.add(key) or room(self, key, now_ms))
    rig.end("b1")
    assert (rig.began[-1], asked) == ("b2", {"b"})
