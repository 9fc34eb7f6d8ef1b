"""The wait list in which a job belongs."""

from __future__ import annotations

from admission_rig import AdmissionRig

from callboard.core.records import ADMITTED
from callboard.core.storage.key_lists import RESTS


def test_job_that_cannot_start_waits_without_its_keys():
    rig = AdmissionRig()
    rig.slots = {"q": 5, "paused": 0}
    rig.settle()
    rig.push("a", queue="unserved", keys=["k"])
    rig.push("b", queue="paused", keys=["k"])
    rig.push("c", keys=["k"])
    assert rig.began == ["c"]
    assert rig.lists() == {f"{RESTS}paused": ["b"], f"{RESTS}unserved": ["a"], ADMITTED: ["c"]}
    assert rig.admission.next_ms(rig.now_ms) == rig.now_ms + 1_000
    rig.slots = {"q": 5, "paused": 1}
    rig.settle()
    rig.end("c")
    assert rig.began == ["c", "b"]
