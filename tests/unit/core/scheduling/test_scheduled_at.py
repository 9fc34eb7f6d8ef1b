"""The sources of `current_job().scheduled_at`: a tick's id, and a job's history."""

from datetime import UTC, datetime

import pytest

import callboard
from callboard.core.scheduling.schedule import tick_job_id, tick_of
from callboard.core.storage.history import HISTORY_MAX
from callboard.testing import drain, memory_queue

TICK = datetime(2027, 3, 28, 1, tzinfo=UTC)
seen = []


@callboard.job(retry_after=60)
def notes_its_schedule():
    seen.append(callboard.current_job().scheduled_at)
    raise ConnectionError


@pytest.fixture
def queue():
    seen.clear()
    with memory_queue() as queue:
        yield queue


@pytest.mark.parametrize("name", ["report@daily", "a:b", "n" * 200])
@pytest.mark.parametrize("step", ["", "~total"])
def test_an_id_gives_its_tick(name, step):
    assert tick_of(tick_job_id(name, int(TICK.timestamp()) * 1000) + step) == TICK


@pytest.mark.parametrize("job_id", ["order:20270328T010000Z", "cron:a:20279999T010000Z", "cron:a"])
def test_other_ids_give_none(job_id):
    assert tick_of(job_id) is None


@pytest.mark.parametrize("delay", [0, 3_600])
def test_retries_keep_the_first_due_time(queue, delay):
    due_at = queue.job(queue.push(notes_its_schedule.bind(), delay=delay)).due_at
    drain(queue, delayed=True)
    assert seen == [due_at] * 3


def test_it_outlasts_the_history(queue):
    job = queue.job(queue.push(notes_its_schedule.bind(), delay=5, max_attempts=HISTORY_MAX + 2))
    drain(queue, delayed=True)
    assert seen == [job.due_at] * (HISTORY_MAX + 2)
