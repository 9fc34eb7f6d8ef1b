"""Modules written for Celery, in a Django project: its rows are arguments of tasks, as with pickle."""
# ruff: noqa: PT009, PT027 - Django runs these, not pytest

from django.test import TestCase
from django.utils.functional import SimpleLazyObject
from shelf.models import Book

from callboard import testing
from callboard.celery import Celery, signals
from callboard.celery.exceptions import Unsupported
from callboard.core.errors import Unserialisable


class Rows(TestCase):
    def setUp(self):
        self.queue = self.enterContext(testing.as_default(testing.memory_queue(cron=False)))
        self.app = Celery("rows")
        self.title = self.app.task(name="rows.title")(lambda book, more: [book.title, more[0].pk])

    def test_a_task_gets_the_row_as_it_is_when_it_runs(self):
        book = Book.objects.create(title="Emma")
        result = self.title.delay(book, more=[SimpleLazyObject(lambda: book)])  # as request.user is
        Book.objects.update(title="Persuasion")
        testing.drain(self.queue).assert_no_failures()
        self.assertEqual(result.get(timeout=0), ["Persuasion", book.pk])
        self.assertEqual(result.args, [book])

    def test_a_row_that_is_gone_fails_the_task(self):
        book = Book.objects.create(title="Emma")
        reported = []
        signals.task_failure.connect(
            lambda exception, **_: reported.append(type(exception)), sender=self.title, weak=False
        )
        result = self.title.delay(book, more=[])
        Book.objects.all().delete()
        testing.drain(self.queue)
        self.assertEqual(result.state, "FAILURE")
        self.assertIn("DoesNotExist", result.traceback)
        self.assertEqual(reported, [Book.DoesNotExist])

    def test_a_row_that_was_never_saved_is_refused(self):
        with self.assertRaisesMessage(Unserialisable, "save it first"):
            self.title.delay(Book(title="Emma"), more=[])

    def test_pickle_is_refused_all_the_same(self):
        with self.assertRaises(Unsupported):
            self.app.conf.task_serializer = "pickle"
