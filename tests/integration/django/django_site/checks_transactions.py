"""Which transaction a push belongs to: on the store's own database, and on another one."""
# ruff: noqa: PT009, PT027, TRY301 - Django runs these, not pytest; an exception is how a block is rolled back

import os
import threading
from unittest import mock

from asgiref.sync import async_to_sync
from django.db import transaction
from django.test import TransactionTestCase
from shelf import tasks
from shelf.models import Book

import callboard
from callboard import testing
from callboard.config.stores import migrate_store
from callboard.django.databases import address_of
from callboard.django.queue import DjangoQueue


class Stop(Exception):
    pass


class Pushes(TransactionTestCase):
    databases = ("default", "other")

    @staticmethod
    def address():
        return address_of("default")

    def setUp(self):
        url = self.address()
        migrate_store(url)
        plain = callboard.connect(url)
        self.addCleanup(plain.close)
        plain.store.purge("default")
        self.queue = self.enterContext(testing.as_default(DjangoQueue(plain)))

    def waiting(self):
        return [job.arguments for job in self.queue.jobs(state="ready")]

    def test_without_a_transaction_it_is_there_at_once(self):
        tasks.shelve.push(1)
        self.assertEqual(self.waiting(), [{"book_id": 1}])

    def test_a_schedule_commits_or_rolls_back_with_the_block(self):
        schedules = self.queue.schedules
        self.addCleanup(schedules.remove, "shelve:1")
        for stops in (True, False):
            try:
                with transaction.atomic():
                    schedules.put("shelve:1", tasks.shelve.bind(1), "@daily")
                    async_to_sync(schedules.apause)("shelve:1")
                    with self.assertRaises(callboard.NotFound):
                        schedules.pause("shelve:2")
                    if stops:
                        raise Stop
            except Stop:
                self.assertEqual(schedules.list(), [])
        self.assertEqual([(entry.name, entry.paused) for entry in schedules.list()], [("shelve:1", True)])

    def test_job_and_row_commit_atomically(self):
        for stops in (True, False):
            try:
                with transaction.atomic():
                    book = Book.objects.create(title="Emma")
                    tasks.shelve.push(book.pk)
                    self.queue.push_many([tasks.shelve.bind(-1), tasks.shelve.bind(-2)])
                    self.queue.later(0, tasks.shelve.bind(-3))
                    result = tasks.add.enqueue(1)
                    if stops:
                        raise Stop
            except Stop:
                self.assertEqual((self.waiting(), Book.objects.count()), ([], 0))
        self.assertEqual(len(self.waiting()), 5)
        self.assertEqual(tasks.add.get_result(result.id).id, result.id)

    def test_a_workflow_is_there_as_a_whole_or_not_at_all(self):
        for rolled_back in (True, False):
            with transaction.atomic():
                flow_id = self.queue.push(callboard.chain(tasks.shelve.bind(1), tasks.shelve.bind(2)))
                transaction.set_rollback(rolled_back)
            self.assertEqual(self.queue.store.job(flow_id) is None, rolled_back)
            self.assertEqual(self.waiting(), [] if rolled_back else [{"book_id": 1}])

    def test_a_savepoint_takes_its_own_pushes_back(self):
        with transaction.atomic():
            tasks.shelve.push(1)
            try:
                with transaction.atomic():
                    tasks.shelve.push(2)
                    raise Stop
            except Stop:
                tasks.shelve.push(3)
        self.assertEqual(self.waiting(), [{"book_id": 3}, {"book_id": 1}])

    def test_wrong_argument_raises_within_the_transaction(self):
        with transaction.atomic(), self.assertRaises(callboard.InvalidArgument):
            tasks.shelve.push("no number")
        self.assertEqual(self.waiting(), [])

    def test_async_pushes_join_the_transaction(self):
        async def push():
            await tasks.shelve.apush(1)
            await self.queue.alater(0, tasks.shelve.bind(2))
            await self.queue.apush_many([tasks.shelve.bind(3)])
            await tasks.add.aenqueue(4)

        for rolled_back in (True, False):
            with transaction.atomic():
                async_to_sync(push)()
                transaction.set_rollback(rolled_back)
            self.assertEqual(len(self.waiting()), 0 if rolled_back else 4)

    def test_async_pushes_outside_a_transaction_do_not_block_djangos_thread(self):
        threads, push = [], self.queue.store.push

        def record(jobs):
            threads.append(threading.current_thread().name)
            return push(jobs)

        with mock.patch.object(self.queue.store, "push", record):
            async_to_sync(tasks.shelve.apush)(1)
            async_to_sync(self.queue.alater)(0, tasks.shelve.bind(2))
        self.assertEqual([name.partition("_")[0] for name in threads], ["callboard-store"] * 2)
        self.assertEqual(len(self.waiting()), 2)


class PushesElsewhere(Pushes):
    """The store is in none of Django's databases: pushes wait for the commit."""

    @staticmethod
    def address():
        return f"sqlite:///{os.environ['FOLDER']}/elsewhere.db"

    def test_push_waits_for_all_transactions(self):
        for rolled_back in ("default", "other", ""):
            with transaction.atomic(), transaction.atomic(using="other"):
                Book.objects.create(title="Emma")
                if rolled_back:
                    transaction.set_rollback(True, using=rolled_back)
                tasks.shelve.push(1)
                self.assertEqual(self.waiting(), [])
        self.assertEqual(len(self.waiting()), 1)
