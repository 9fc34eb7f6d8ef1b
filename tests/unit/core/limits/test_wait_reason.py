"""The sentence that says why a job waits."""

from __future__ import annotations

from admission_rig import AdmissionRig

from callboard.core.limits.wait_reason import WaitingJob, describe_wait
from callboard.core.records import KeyLimit, KeyRow, LimitedRow
from callboard.core.storage.key_lists import spec_of
from callboard.core.storage.wait_lists import ADMIT_LATER


def test_wait_reason_is_one_sentence():
    rig = AdmissionRig(stripe=KeyLimit(running=1), api=KeyLimit(rate=1, per_s=60.0))
    rig.push("a", "b", "c", keys=["stripe"])
    rig.push("d", "e", keys=["api"])
    rig.report_starts()
    rig.push(*[f"t{number}" for number in range(20)], tenant="acme")
    rig.push("later", keys=["stripe"])
    rig.admission.changes.throttled(rig.rows["a"], spec_of(rig.rows["a"].key_spec).keys, rig.now_ms + 5_000)
    spent = rig.admission.capacity.spent()

    def reported(job_id, *, throttled=False):
        keys = [
            KeyRow("api", KeyLimit(rate=1, per_s=60.0), spent["api"]),
            KeyRow("stripe", KeyLimit(running=1), spent["stripe"] if throttled else b""),
        ]
        return describe_wait(WaitingJob(*rig.rows[job_id][1:3], keys, 1), rig.now_ms)

    assert reported("c")[0] == "key"
    assert reported("c")[1].startswith(
        "key stripe lets 1 run at once, and is at that limit; `callboard limit --key stripe"
    )
    assert "throttled by a job: nothing starts under it for 5.0 s" in reported("c", throttled=True)[1]
    assert "key api lets 1 begin in 60 s; the next one begins in" in reported("e")[1]
    assert reported("t15")[0] == "tenant"
    assert "tenant acme" in reported("t15")[1]
    rig.rows["x"] = LimitedRow("x", ADMIT_LATER, rig.now_ms + 9_000, b"")
    assert reported("x")[1].startswith("it may begin in 9.0 s")
    rig.rows["x"] = LimitedRow("x", ADMIT_LATER, rig.now_ms, b"")
    assert reported("x")[0] == "next"
