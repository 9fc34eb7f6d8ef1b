"""The leader takes keys back from admitted jobs that can't start."""

from __future__ import annotations

from admission_rig import AdmissionRig

from callboard.core.storage.permits import USED


def test_a_queue_that_is_paused_gives_its_keys_back():
    rig = AdmissionRig()
    rig.slots = {"q": 5, "other": 5}
    rig.push("a", queue="other", keys=["k"])
    rig.push("b", keys=["k"])
    rig.slots = {"q": 5}
    rig.settle()
    assert rig.admission.withdrawals.of_inactive_queues() == ["a"]
    rig.apply([rig.admission.withdrawals.requeue(rig.rows["a"], rig.now_ms)])
    rig.settle()
    assert rig.began == ["a", "b"]
    assert rig.admission.withdrawals.of_inactive_queues() == []


def test_a_permit_is_revoked_only_once():
    """A second write could overwrite the flag by which a node asks for the job's place back."""
    rig = AdmissionRig()
    rig.push("a", keys=["k"])
    rig.settle()
    stop = rig.admission.withdrawals.stop
    revoked = stop(rig.rows["a"], rig.now_ms, ready=False)
    assert revoked.position & USED
    assert stop(rig.rows["a"]._replace(position=revoked.position), rig.now_ms, ready=False) is None
