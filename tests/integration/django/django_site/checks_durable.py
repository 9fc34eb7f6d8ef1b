"""Durable functions and Django's transactions: what is enqueued between steps, and steps within `atomic()`."""
# ruff: noqa: PT009 - Django runs these, not pytest

from django.db import transaction
from django.test import TestCase
from shelf import tasks
from shelf.models import Book

import callboard
from callboard import testing
from callboard.core.registry import registry
from callboard.django import task_api, task_jobs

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


def shelve(title):
    return Book.objects.create(title=title).pk


@callboard.job
@transaction.atomic
def writes_within_atomic():
    job = callboard.current_job()
    job.step("shelve", shelve, "Emma")
    job.sleep("a day", 86_400)


@callboard.job
def writes_beside_atomic():
    job = callboard.current_job()
    job.step("plain", shelve, "Emma")
    book_id = job.step("with its own block", transaction.atomic(shelve), "Persuasion")
    with transaction.atomic():
        book = Book.objects.select_for_update().get(pk=book_id)
        book.state = str(job.step("only reads", Book.objects.count))
        book.save()
    job.sleep("a day", 86_400)


class StepsAndAtomic(TestCase):
    def setUp(self):
        self.queue = self.enterContext(testing.as_default(testing.memory_queue()))

    def test_a_step_that_a_rollback_could_undo_is_refused(self):
        job_id = writes_within_atomic.push()
        testing.drain(self.queue, delayed=True)
        job = self.queue.job(job_id)
        self.assertEqual((job.state, job.attempts, Book.objects.count()), ("failed", 1, 0))
        self.assertIn("step 'shelve' writes within an atomic() block around it", job.error)

    def test_the_block_of_a_view_is_not_that_of_its_inline_job(self):
        with testing.inline(allow_failures=True) as queue, transaction.atomic():
            job_ids = [writes_beside_atomic.push(), writes_within_atomic.push()]
        self.assertEqual([queue.job(one).state for one in job_ids], ["completed", "failed"])

    def test_other_uses_of_atomic_work(self):
        writes_beside_atomic.push()
        testing.drain(self.queue, delayed=True).assert_no_failures()
        self.assertEqual(dict(Book.objects.values_list("title", "state")), {"Emma": "new", "Persuasion": "2"})


RELEASE = {}


def ship(order: int):
    return order


def dispatch(order: int):
    return order


@callboard.job
def enqueues_before_a_deploy():
    result = RELEASE["task"].enqueue(7)
    callboard.current_job().receive("deployed")
    return result.id


class RenamedTask(TestCase):
    def test_it_is_not_enqueued_again_and_keeps_its_results(self):
        queue = self.enterContext(testing.as_default(testing.memory_queue()))
        RELEASE["task"] = old = task_api.base.task(ship)
        job_id = enqueues_before_a_deploy.push()
        testing.drain(queue).assert_no_failures()
        (shipped,) = queue.jobs(name=old.module_path)
        del registry._jobs[old.module_path], task_jobs._made[old.module_path]  # the new release lacks it
        RELEASE["task"] = new = task_api.base.task(aliases=[old.module_path])(dispatch)
        self.assertEqual(new.get_result(shipped.id).return_value, 7)
        queue.send(job_id, "deployed")
        testing.drain(queue).assert_no_failures()
        self.assertEqual(queue.result(job_id, 0), shipped.id)
