"""An operator's "retry now" for a job that waits for its next attempt."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from durable_rig import Days

import callboard
from callboard.actors.admin.commands import execute
from callboard.core.commands.retry_now import waits_to_retry
from callboard.core.errors import NotFound
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.messages import RetryFailed
from callboard.core.records import JobState, KeyLimit

if TYPE_CHECKING:
    from storekit import Rig


@callboard.job(name="retrynow.flaky", max_attempts=5, retry_after=3_600)
def flaky() -> int:
    if (attempt := callboard.current_job().attempt) < 3:
        raise ConnectionError("away")
    return attempt


@pytest.mark.ci
@pytest.mark.commit("sealed")
@pytest.mark.parametrize("options", [{}, {"limit": "api"}], ids=["plain", "limited"])
def test_retry_now_keeps_attempts_and_applies_only_to_the_attempt_seen(rig: Rig, options):
    days = Days(rig)
    set_key_limit(rig.store, "api", KeyLimit(1, None, 1.0))
    job_id = days.queue.push(flaky.bind(), **options)
    assert (days.work(), days.work(1)) == (1, 0)
    seen = rig.record(job_id)
    assert waits_to_retry(seen)
    with pytest.raises(NotFound):
        execute(rig.store, RetryFailed(job_id, None))
    execute(rig.store, RetryFailed(job_id, seen.token))
    assert (days.work(), days.work(1), rig.record(job_id).attempts) == (1, 0, 2)
    with pytest.raises(NotFound):
        execute(rig.store, RetryFailed(job_id, seen.token))
    execute(rig.store, RetryFailed(job_id, rig.record(job_id).token))
    assert (days.work(), rig.state(job_id), days.result(job_id)) == (1, JobState.COMPLETED, 3)
