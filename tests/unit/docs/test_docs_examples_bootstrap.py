"""The examples in the docstrings of the public API run as they are written.

Each may use `callboard`, `queue` (an empty default queue), `client`, and the three jobs below.
"""

from __future__ import annotations

import ast
import asyncio
import doctest
import inspect
from importlib import import_module

import pytest

import callboard
from callboard import testing
from callboard.core.definitions.hooks import Hooks, hooks
from callboard.core.registry import Registry, registry

MODULES = (
    "client",
    "connections",
    "distributed.cluster",
    "control.failed",
    "monitoring.healthcheck",
    "decorators.jobs",
    "queue",
    "queue.scheduler",
    "client.commands",
    "client.monitoring",
    "client.pushes",
    "queue.control",
    "queue.messages",
    "queue.pushes",
    "queue.results",
    "queue.views",
    "testing.assertions",
    "testing.clock",
    "testing.queues",
    "workflows",
    "core.context",
    "core.definitions.hooks",
    "core.definitions.options",
    "core.job",
)
EXAMPLES = {
    found.name: found
    for module in MODULES
    for found in doctest.DocTestFinder().find(import_module(f"callboard.{module}"), globs={})
    if found.examples
}


def send_receipt(order_id: int) -> None:
    del order_id


def square(number: int) -> int:
    return number * number


def total(numbers: list[int]) -> int:
    return sum(numbers)


@pytest.fixture
def names(monkeypatch):
    for field, empty in vars(Registry()).items():  # other tests have jobs of these names
        monkeypatch.setattr(registry, field, empty)
    for field, empty in vars(Hooks()).items():
        monkeypatch.setattr(hooks, field, empty)
    monkeypatch.setattr("builtins._", None, raising=False)  # showing a value sets it
    jobs = {function.__name__: callboard.job(function) for function in (send_receipt, square, total)}
    with testing.as_default(testing.memory_queue()) as queue, callboard.Client() as client:
        yield {"__name__": __name__, "callboard": callboard, "queue": queue, "client": client, **jobs}


@pytest.mark.parametrize("name", EXAMPLES)
def test_an_example_prints_what_it_shows(name, names, capsys):
    for example in EXAMPLES[name].examples:  # doctest's own runner can't await
        code = compile(example.source, name, "single", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT, dont_inherit=True)
        if inspect.iscoroutine(pending := eval(code, names)):  # noqa: S307 - our own docstrings
            asyncio.run(pending)
        assert capsys.readouterr().out == example.want, example.source


def test_the_names_in_daily_use_have_an_example():
    daily = {
        "job",
        "connect",
        "bind",
        "push",
        "later",
        "Client",
        "Scheduler",
        "Workflow",
        "chain",
        "group",
        "chord",
        "Job",
        "current_job",
        "step",
        "sleep",
        "receive",
        "run",
        "emit",
        "progress",
        "Unique",
        "around_job",
        "around_push",
        "on_node_start",
        "on_child_start",
        "on_child_stop",
    }
    assert daily <= {name.rpartition(".")[2] for name in EXAMPLES}
