"""callboard's own jobs in a Django project: what can be an argument, and which forms of a task take which."""
# ruff: noqa: PT009 - Django runs these, not pytest

from __future__ import annotations

import functools

from django.db.models import Model
from django.test import SimpleTestCase
from shelf import tasks
from shelf.models import Book

import callboard
from callboard.core.body import Body
from callboard.core.definitions.signature_compat import mark, marks
from callboard.core.errors import InvalidJob
from callboard.core.registry import Registry, registry
from callboard.django.task_jobs import job_of


def by_key(function):
    @functools.wraps(function)
    def call(*args, **kwargs):
        return function(*args, **kwargs)

    return call


def row(book: Book): ...
def perhaps(book: Book | None = None): ...
def rows(books: list[Book]): ...
def key_or_row(book: Book | int): ...
def key(book_id: int): ...


class Arguments(SimpleTestCase):
    def test_a_job_of_rows_is_refused_where_it_is_defined(self):
        for function in (row, perhaps, rows):
            with self.assertRaisesMessage(InvalidJob, "rows of Django's models are not plain data"):
                registry.add_function(function, None, None, {})
        with self.assertRaisesMessage(InvalidJob, "can't take book as Book"):
            type(
                "Print",
                (callboard.Job,),
                {"__annotations__": {"book": Book}, "__module__": __name__, "handle": lambda _: None},
            )

    def test_job_that_accepts_a_primary_key_is_not_refused(self):
        jobs = Registry()
        jobs.refuse_rows(Model)
        for function in (key, key_or_row, by_key(row)):
            jobs.add_function(function, None, None, {})


class Forms(SimpleTestCase):
    def test_a_task_with_other_arguments_waits_for_a_node_that_takes_them(self):
        definition = registry.definition_of(job_of(tasks.add)(args=[1], kwargs={}))
        known = set(marks(definition.spec()))
        for args, kwargs, need in (([1], {}, ""), ([1, 2], {}, ""), ([1, 2, 3], {}, "#3"), ([1], {"c": 2}, "c")):
            self.assertEqual(definition.lacks(Body({"args": args, "kwargs": kwargs})), need)
            self.assertNotIn(mark(definition.name, need), known)
        for need in ("#1", "#2", "a", "b", "=a"):
            self.assertIn(mark(definition.name, need), known)
