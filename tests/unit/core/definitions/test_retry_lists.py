"""`retry_after` as a list of pauses, wherever the option is taken."""

from datetime import timedelta

import pytest

import callboard
from callboard.config.sources import Config
from callboard.core.durable.step_policy import policy_of
from callboard.core.errors import InvalidArgument
from callboard.testing import drain, memory_queue

PAUSES = [10, timedelta(minutes=1), 600]
seen = []


@callboard.job(max_attempts=5, retry_after=PAUSES)
def listed_function():
    raise ConnectionError


@callboard.job(max_attempts=5, retry_after=lambda _: 7)
async def listed_by_push():
    raise ConnectionError


class ListedClass(callboard.Job):
    max_attempts = 5
    retry_after = PAUSES

    def handle(self):
        seen.append(self.retry_after)
        raise ConnectionError


@pytest.fixture
def queue():
    seen.clear()
    with memory_queue() as queue:
        yield queue


def pauses_s(queue):
    return [run.delay_s for run in drain(queue, delayed=True).runs][:-1]


@pytest.mark.parametrize(
    "job", [listed_function.bind(), ListedClass(), listed_by_push.using(retry_after=tuple(PAUSES)).bind()]
)
def test_the_last_pause_repeats(queue, job):
    queue.push(job)
    assert pauses_s(queue) == [10, 60, 600, 600]


@pytest.mark.parametrize(("given", "expected", "in_force"), [(5, [5] * 4, [5]), ([0, 2], [0, 2, 2, 2], [0, 2])])
def test_a_push_overrides_the_list(queue, given, expected, in_force):
    queue.push(ListedClass(), retry_after=given)
    assert pauses_s(queue) == expected
    assert seen[0] == in_force


def test_a_step_takes_a_list():
    policy = policy_of(callboard.step(max_attempts=5, retry_after=PAUSES)(print))
    assert [policy.pause_s(ConnectionError(), attempt, 0.5) for attempt in range(1, 6)] == [10, 60, 600, 600, None]


@pytest.mark.parametrize("text", ["10,60,600", "10s, 1m, 10m", "[10, 60, 600]"])
def test_a_node_takes_a_list(text, tmp_path):
    (pool,) = Config(environ={"CALLBOARD_RETRY_AFTER": text}, folder=tmp_path).pools
    assert pool.retry_delays_s == (10, 60, 600)
    assert callboard.WorkerConfig(retry_after=PAUSES).pool(["default"]).retry_delays_s == (10, 60, 600)


@pytest.mark.parametrize("pauses", [[], [1, -1], [1, "2"], [[1]], [float("nan")], [1] * 101])
def test_an_invalid_list_is_refused(pauses):
    with pytest.raises(InvalidArgument, match="retry_after"):
        listed_function.using(retry_after=pauses)
