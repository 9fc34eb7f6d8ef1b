"""callboard as the backend of Django's Tasks, within Django's own tests."""
# ruff: noqa: PT009, PT027 - Django runs these, not pytest

from datetime import UTC, datetime, timedelta
from unittest import mock

from django.test import TestCase, override_settings
from django.utils import timezone
from shelf import tasks
from shelf.models import Book

import callboard
from callboard import testing
from callboard.core.definitions.options import JOB_OPTIONS
from callboard.core.registry import registry
from callboard.django import task_api
from callboard.django.backend import TaskBackend

READY, RUNNING, FAILED, SUCCESSFUL = (
    task_api.base.TaskResultStatus[name] for name in ("READY", "RUNNING", "FAILED", "SUCCESSFUL")
)


class WithQueue(TestCase):
    def setUp(self):
        self.queue = self.enterContext(testing.as_default(testing.memory_queue()))
        self.received = []
        for name in ("task_enqueued", "task_started", "task_finished"):
            signal = getattr(task_api.signals, name)

            def receive(sender, task_result, name=name, **_):
                self.received.append((name, sender, task_result.id, task_result.status))

            signal.connect(receive, weak=False)
            self.addCleanup(signal.disconnect, receive)

    def ran(self, result):
        testing.drain(self.queue, delayed=True)
        result.refresh()
        return result


class Enqueued(WithQueue):
    def test_enqueued_task_is_ready_and_found_by_id(self):
        for task in (tasks.add, tasks.add_later):
            result = task.enqueue(1, b=2)
            self.assertEqual((result.status, result.args, result.kwargs), (READY, [1], {"b": 2}))
            self.assertEqual((result.attempts, result.errors, result.started_at), (0, [], None))
            self.assertIsNone(result.finished_at)
            self.assertEqual(task.get_result(result.id), result)
            self.assertEqual(self.received.pop(), ("task_enqueued", TaskBackend, result.id, READY))
            with self.assertRaisesMessage(ValueError, "has not finished"):
                _ = result.return_value

    def test_queue_priority_and_time_are_the_job_s(self):
        later = timezone.now() + timedelta(hours=1)
        result = tasks.add.using(queue_name="slow", priority=7, run_after=later).enqueue(1)
        (job,) = self.queue.jobs()
        self.assertEqual((job.queue, job.priority, job.state, job.name), ("slow", 7, "delayed", "shelf.tasks.add"))
        self.assertAlmostEqual((job.due_at - later).total_seconds(), 0, delta=2)
        self.assertEqual(tasks.add.get_result(result.id).task, result.task)

    def test_two_tasks_of_one_function_keep_what_each_says(self):
        for made in (task_api.base.task(priority=7)(tasks.undecorated), task_api.base.task(tasks.undecorated)):
            for task in (made, made.using(run_after=timezone.now()), made):
                self.assertEqual(task.get_result(task.enqueue().id).task, task)

    def test_mismatched_arguments_are_refused_at_enqueue(self):
        for args, kwargs in (((), {}), ((1, 2, 3), {}), ((1,), {"c": 2}), ((datetime.now(),), {})):  # noqa: DTZ005
            with self.assertRaises(TypeError):
                tasks.add.enqueue(*args, **kwargs)
        self.assertEqual(list(self.queue.jobs()), [])

    def test_ids_of_other_jobs_have_no_task_result(self):
        for job_id in ("123", "", callboard.driver().push(tasks.shelve.bind(1))):
            with self.assertRaises(task_api.TaskResultDoesNotExist):
                tasks.add.get_result(job_id)

    def test_options_of_callboard_stand_at_the_task(self):
        once = task_api.base.task(unique="one", tags=["t"], max_attempts=5)(tasks.add.func)
        first, second = once.enqueue(1), once.enqueue(2)
        self.assertEqual((first.id, second.args), (second.id, [1]))
        (job,) = self.queue.jobs()
        self.assertEqual((job.tags, job.max_attempts), (("t",), 5))
        with self.assertRaisesMessage(task_api.InvalidTask, "max_attempts must be"):
            task_api.base.task(max_attempts=0)(tasks.add.func)
        task_api.base.task(tasks.add.func).enqueue(3)

    def test_task_takes_every_job_option(self):
        self.addCleanup(task_api.base.task, tasks.add.func)
        unset = dict.fromkeys(set(JOB_OPTIONS) - {"queue", "priority"})
        given = {"limit": "stripe", "tenant": "shop:{b}", "serial": "account:{a}", "delay": 60, "strict": True}
        task = task_api.base.task(**unset | given)(tasks.add.func)
        task.enqueue(7)
        task.using(priority=1).enqueue(b=2, a=8)
        self.assertEqual(
            [(job.keys, job.tenant, job.serial, job.delay_s) for job in testing.pushed(self.queue)],
            [(("stripe",), "shop:1", "account:7", 60), (("stripe",), "shop:2", "account:8", 60)],
        )
        self.assertTrue(registry.find(task.module_path).strict)

    def test_a_task_that_the_backend_cant_take_is_refused(self):
        for wrong in ({"queue_name": "unknown"}, {"priority": 101}, {"run_after": datetime(2030, 1, 1)}):  # noqa: DTZ001
            with self.assertRaises(task_api.InvalidTask):
                tasks.add.using(**wrong).enqueue(1)
        self.assertEqual(list(self.queue.jobs()), [])

    async def test_results_are_there_for_async_code(self):
        result = await tasks.add.aenqueue(1)
        self.assertEqual(await tasks.add.aget_result(result.id), result)
        with self.assertRaises(task_api.base.TaskResultMismatch):
            await tasks.add_later.aget_result(result.id)


class Ran(WithQueue):
    def test_task_returns_its_result(self):
        for task in (tasks.add, tasks.add_later):
            result = self.ran(task.enqueue(1, b=2))
            self.assertEqual((result.status, result.return_value, result.attempts), (SUCCESSFUL, 3, 1))
            self.assertLessEqual(result.enqueued_at, result.started_at)
            self.assertLessEqual(result.started_at, result.finished_at)
            self.assertEqual(
                [(name, status) for name, _, _, status in self.received],
                [("task_enqueued", READY), ("task_started", RUNNING), ("task_finished", SUCCESSFUL)],
            )
            self.received.clear()

    def test_task_receives_its_context(self):
        result = self.ran(tasks.tell.enqueue("hello"))
        self.assertEqual(result.return_value, ["hello", 1, result.id, "RUNNING"])

    def test_each_attempt_has_its_error_and_the_class_its_module(self):
        result = self.ran(tasks.refuse.enqueue("no: never"))
        self.assertEqual((result.status, result.attempts), (FAILED, 3))
        self.assertEqual({error.exception_class for error in result.errors}, {tasks.Refused})
        self.assertEqual(len(result.errors), 3)
        self.assertTrue(result.errors[0].traceback.endswith("shelf.tasks.Refused: no: never\n"))
        self.assertNotIn("task_jobs.py", result.errors[0].traceback)
        self.assertEqual([name for name, _, _, status in self.received if status is FAILED], ["task_finished"])

    def test_retries_move_the_last_attempt_and_not_the_start(self):
        # No start is shown as earlier than the enqueue, so Django needs the queue's time.
        now = datetime.fromtimestamp(self.queue.store.store_now_ms() / 1000, UTC)
        with mock.patch.object(timezone, "now", return_value=now):
            result = tasks.refuse.enqueue("no")
        testing.drain(self.queue, max_jobs=1)
        result.refresh()
        first_at = result.last_attempted_at
        self.assertEqual(self.ran(result).started_at, first_at)
        self.assertGreater(result.last_attempted_at, first_at)

    def test_django_s_log_has_the_error(self):
        with self.assertLogs(task_api.signals.logger, "ERROR") as logs:
            self.ran(tasks.refuse.using(backend="once").enqueue("no"))
        self.assertEqual(len(logs.output), 1)
        self.assertIn("shelf.tasks.Refused: no", logs.output[0])
        self.assertIn("in refuse", logs.output[0])

    def test_each_state_is_in_django_s_log(self):
        with self.assertLogs(task_api.signals.logger, "DEBUG") as logs:
            result = self.ran(tasks.add.enqueue(1))
        self.assertEqual(
            ["enqueued" in line or line.rpartition("=")[2] for line in logs.output], [True, "RUNNING", "SUCCESSFUL"]
        )
        self.assertTrue(all(result.id in line for line in logs.output))

    def test_a_task_that_exits_has_failed(self):
        result = self.ran(tasks.leave.using(backend="once").enqueue())
        self.assertEqual((result.status, result.errors[0].exception_class), (FAILED, SystemExit))
        with self.assertRaisesMessage(ValueError, "failed"):
            _ = result.return_value

    def test_of_several_exceptions_it_is_the_last(self):
        result = self.ran(tasks.refuse_wrapped.using(backend="once").enqueue())
        self.assertEqual([error.exception_class for error in result.errors], [ValueError])

    def test_non_json_result_fails_once(self):
        result = self.ran(tasks.no_json.enqueue())
        self.assertEqual((result.status, result.attempts, result.errors[0].exception_class), (FAILED, 1, TypeError))

    def test_a_large_result_is_kept(self):
        self.assertEqual(self.ran(tasks.much.enqueue(100_000)).return_value, "x" * 100_000)

    def test_lost_result_raises_instead_of_being_none(self):
        result = self.ran(tasks.much.enqueue(64 << 20))
        self.assertEqual(result.status, SUCCESSFUL)
        with self.assertRaisesMessage(ValueError, "the limit is 67,108,864"):
            _ = result.return_value

    def test_a_cancelled_one_failed(self):
        result = tasks.add.enqueue(1)
        self.queue.store.cancel(result.id)
        result.refresh()
        self.assertEqual((result.status, result.errors[0].exception_class), (FAILED, callboard.JobFailed))

    def test_task_sees_the_tests_rows(self):
        self.assertEqual(self.ran(tasks.title_of.enqueue(Book.objects.create(title="Emma").pk)).return_value, "Emma")

    async def test_from_async_code(self):
        book = await Book.objects.acreate(title="Emma")
        result = await tasks.title_of.aenqueue(book.pk)
        await tasks.lend.apush(book.pk)
        (await testing.adrain(self.queue)).assert_no_failures()
        await result.arefresh()
        await book.arefresh_from_db()
        self.assertEqual((result.return_value, book.state), ("Emma", "lent"))

    @override_settings(USE_TZ=False, TIME_ZONE="Asia/Tokyo")
    def test_without_time_zones(self):
        soon = datetime.now() + timedelta(minutes=1)  # noqa: DTZ005 - as such projects do
        result = self.ran(tasks.add.using(run_after=soon).enqueue(1))
        self.assertEqual(result.task.run_after, soon)
        self.assertLess(abs((result.finished_at - soon).total_seconds()), 60)


class Values(WithQueue):
    def test_keys_become_strings_as_in_json(self):
        self.assertEqual(self.ran(tasks.odd_value.enqueue("keys")).return_value, {"7": [{"null": 1.5}]})
        self.assertEqual(self.ran(tasks.add_later.enqueue([{1: 2}], b=[{3: 4}])).return_value, [{"1": 2}, {"3": 4}])

    def test_a_value_that_cannot_be_stored_fails_the_task_once(self):
        for kind in ("huge", "bytes", "surrogate"):
            result = self.ran(tasks.odd_value.enqueue(kind))
            self.assertEqual((result.status, result.attempts), (FAILED, 1), kind)
