"""enqueue_many: many calls of one of Django's tasks at once."""
# ruff: noqa: PT009, PT027 - Django runs these, not pytest

from unittest import mock

from django.db import transaction
from django.test import TestCase, override_settings
from shelf import tasks

from callboard import testing
from callboard.django import aenqueue_many, enqueue_many, task_api


class Bulk(TestCase):
    def setUp(self):
        self.queue = self.enterContext(testing.as_default(testing.memory_queue()))
        self.received = []
        task_api.signals.task_enqueued.connect(self.receive)
        self.addCleanup(task_api.signals.task_enqueued.disconnect, self.receive)

    def receive(self, task_result, **_):
        self.received.append(task_result.id)

    def test_each_has_its_result_and_its_signal_by_one_write(self):
        with mock.patch.object(self.queue.store, "push", wraps=self.queue.store.push) as push:
            results = enqueue_many(tasks.add.using(queue_name="slow", priority=2), iter([(1,), [2, 3], {"a": 4}]))
        self.assertEqual((push.call_count, self.received), (1, [one.id for one in results]))
        testing.drain(self.queue).assert_no_failures()
        for one in results:
            one.refresh()
        self.assertEqual([one.return_value for one in results], [2, 5, 5])
        task = tasks.add.get_result(results[2].id).task
        self.assertEqual((task.queue_name, task.priority, enqueue_many(tasks.add, [])), ("slow", 2, []))

    def test_one_invalid_call_enqueues_none(self):
        for wrong in ((), (object(),), {"c": 1}, 5, "ab"):
            with self.assertRaises(TypeError):
                enqueue_many(tasks.add, [*[(1,)] * 600, wrong])
        self.assertEqual((testing.pushed(self.queue), self.received), ([], []))

    def test_bulk_tasks_follow_the_transaction(self):
        with transaction.atomic():
            enqueue_many(tasks.add, [(1,), (2,)])
            transaction.set_rollback(True)
        self.assertEqual(testing.pushed(self.queue), [])

    @override_settings(TASKS={"default": {"BACKEND": "callboard.django.TaskBackend", "OPTIONS": {"unique": "one"}}})
    def test_task_with_a_taken_key_returns_its_holder(self):
        first, second = enqueue_many(tasks.add, [(1,), (2,)])
        (third,) = enqueue_many(tasks.add, [(3,)])
        self.assertEqual(([second.id, third.id], third.args, self.received), ([first.id] * 2, [1], [first.id]))

    @override_settings(
        TASKS={"default": {"BACKEND": f"{task_api.base.__package__}.backends.immediate.ImmediateBackend"}}
    )
    async def test_another_backend_gets_them_one_by_one(self):
        self.assertEqual([one.return_value for one in await aenqueue_many(tasks.add, [(1,), {"a": 2}])], [2, 3])
