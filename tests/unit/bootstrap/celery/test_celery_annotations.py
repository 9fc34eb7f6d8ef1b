"""`task_annotations` in each form that Celery's manual shows."""

from __future__ import annotations

import pytest

from callboard.celery import Celery
from callboard.celery.app.annotations import annotate
from callboard.celery.exceptions import ImproperlyConfigured, NotKept, Unsupported


class OfTheShop:
    """Chooses by a task's name."""

    def annotate(self, task):
        return {"rate_limit": "10/s"} if task.name.startswith("annotated.") else None


def annotated(annotations):
    app = Celery("annotated", set_as_current=False)
    task = app.task(name="annotated.divide")(lambda x: 1 / x)._get_current_object()
    app.conf.task_annotations = annotations
    annotate(task)
    return task


@pytest.mark.parametrize(
    "annotations",
    [
        {"annotated.divide": {"rate_limit": "10/s"}},
        {"*": {"rate_limit": "10/s"}},
        OfTheShop(),
        f"{__name__}.OfTheShop",
        ({"other": {"rate_limit": 1}}, OfTheShop(), {"annotated.divide": {"rate_limit": 2}}),
        {"annotated.divide": {"rate_limit": 1}, "*": {"rate_limit": "10/s"}},
    ],
)
def test_first_matching_annotation_applies_and_then_the_wildcard(annotations):
    assert annotated(annotations).rate_limit == "10/s"


def test_a_function_becomes_a_method():
    calls = []
    task = annotated({"*": {"on_failure": lambda self, exc, *_: calls.append((self.name, type(exc)))}})
    task.apply((0,))
    assert calls == [("annotated.divide", ZeroDivisionError)]


@pytest.mark.parametrize("name", ["@run", "@__call__"])
def test_a_method_is_wrapped_once(name):
    def plus_one(method):
        return lambda *args: method(*args) + 1

    task = annotated({"*": {name: plus_one}})
    annotate(task)
    assert task.apply((1,)).get() == 2


def test_unsupported_annotation_is_named():
    with pytest.raises(Unsupported, match="pickle"):
        annotated({"*": {"serializer": "pickle"}})
    with pytest.raises(ImproperlyConfigured, match="give a dict"):
        annotated([7])
    with pytest.warns(NotKept, match="ratelimit"):
        annotated({"*": {"ratelimit": 1}})
