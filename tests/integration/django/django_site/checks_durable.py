"""What a durable function enqueues between its steps is enqueued once, and what it has rolled back does not count."""
# ruff: noqa: PT009 - Django runs these, not pytest

from django.db import transaction
from django.test import TestCase
from shelf import tasks

import callboard
from callboard import testing

RUNS = []


@callboard.job
def enqueues_between_steps():
    ids = [tasks.add.enqueue(1).id]
    ids += [one.id for one in tasks.add.get_backend().enqueue_many(tasks.add, [([2], {}), ([3], {})])]
    with transaction.atomic():
        ids += [tasks.add.enqueue(4).id, adds.push(5)]
    with transaction.atomic():
        adds.push(6)
        transaction.set_rollback(not RUNS)
    RUNS.append(ids)
    callboard.current_job().sleep("first", 60)
    callboard.current_job().sleep("second", 60)


@callboard.job
def adds(a: int):
    return a + 1


class BetweenSteps(TestCase):
    def test_each_is_enqueued_once(self):
        queue = self.enterContext(testing.as_default(testing.memory_queue()))
        RUNS.clear()
        job_id = enqueues_between_steps.push()
        testing.drain(queue, delayed=True).assert_no_failures()
        self.assertEqual(RUNS, [RUNS[0]] * 3)
        others = [job.id for job in queue.jobs() if job.id != job_id]
        self.assertEqual(sorted(queue.result(one, 0) for one in others), [2, 3, 4, 5, 6, 7])
        self.assertEqual(queue.job(job_id).warnings, ())
