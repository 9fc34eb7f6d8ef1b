"""A running job's saved state is kept for its later attempts."""

from __future__ import annotations

import pytest
from storekit import BOOM, Rig

from callboard.core.records import OutcomeKind, Token


@pytest.mark.commit("sealed")
def test_a_job_finds_at_its_next_attempt_what_it_did(rig: Rig):
    rig.push("a", "b")
    session = rig.node()
    first = rig.run_one(session)
    assert rig.store.remembered("a") is None
    assert rig.store.remember("a", first.token, b"one")
    assert rig.store.remember("a", first.token, b"two \x00\xff")
    rig.succeed(session, first, OutcomeKind.RETRY, error=BOOM)
    assert rig.store.remembered("a") == b"two \x00\xff"
    assert rig.store.remembered("b") is None
    assert rig.store.remembered("nobody's") is None


def test_only_the_current_run_can_save_state(rig: Rig):
    rig.push("a")
    session = rig.node()
    first = rig.run_one(session)
    assert not rig.store.remember("a", Token(first.token.epoch, first.token.seq + 1), b"other")
    rig.succeed(session, first, OutcomeKind.RETRY, error=BOOM)
    assert not rig.store.remember("a", first.token, b"late")
    again = rig.run_one(session)
    assert not rig.store.remember("a", first.token, b"of the run before")
    assert rig.store.remember("a", again.token, b"now")
    assert rig.store.remembered("a") == b"now"


def test_saved_state_survives_an_operator_retry_and_is_deleted_with_the_job(rig: Rig):
    rig.push("a")
    session = rig.node()
    first = rig.run_one(session)
    rig.store.remember("a", first.token, b"done")
    rig.succeed(session, first, OutcomeKind.FAILED, error=BOOM)
    rig.store.retry_failed("a", None)
    assert rig.store.remembered("a") == b"done"
    second = rig.run_one(session)
    rig.succeed(session, second, OutcomeKind.FAILED, error=BOOM)
    rig.store.forget_failed(["a"])
    assert rig.store.remembered("a") is None
    rig.push("a")
    assert rig.store.remembered("a") is None
