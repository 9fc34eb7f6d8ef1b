"""Under which name a job is known, and that no two are known under one."""

from __future__ import annotations

import functools
import importlib
import sys

import pytest

import callboard
from callboard.core.errors import InvalidArgument, InvalidJob
from callboard.core.registry import registry

DECORATOR = """
def logged(function):
    def inner(*args):
        return function(*args)
    return inner
"""


@pytest.fixture
def modules(tmp_path, monkeypatch):
    """Writes modules, and imports them; forgets their jobs afterwards."""
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(registry, "_jobs", dict(registry._jobs))
    monkeypatch.setattr(registry, "_prefixes", {})
    before = set(sys.modules)

    def load(package="", **texts):
        for name, text in texts.items():
            path = tmp_path / package / f"{name}.py"
            path.parent.mkdir(exist_ok=True)
            path.write_text(f"import callboard\n{text}")
        importlib.invalidate_caches()
        return importlib.import_module(f"{package}.{next(iter(texts))}".strip("."))

    yield load
    for name in set(sys.modules) - before:
        del sys.modules[name]


def test_two_functions_under_one_decorator_are_not_one_job(modules):
    modules(plainutil=DECORATOR)
    with pytest.raises(InvalidJob, match=r"two jobs are named 'inner'.*shop1.charge and shop1.refund.*functools.wraps"):
        modules(
            shop1="from plainutil import logged\n@callboard.job\n@logged\ndef charge(): ...\n"
            "@callboard.job\n@logged\ndef refund(): ..."
        )


def test_reloaded_module_redefines_its_jobs(modules):
    modules(plainutil=DECORATOR)
    module = modules(shop2="from plainutil import logged\n@callboard.job\n@logged\ndef charge(): return 1")
    assert importlib.reload(module).charge() == 1
    assert {"shop2", "plainutil"} <= registry.origins(), "its node imports the module where @job stands"


def test_a_function_that_is_gone_leaves_its_name():
    """As in tests that define their jobs themselves, one after the other."""

    def define(handler):
        @callboard.job(name="unit.gone")
        def work():
            return handler()

        return work

    for handler in (len, print, len):
        kept = None
        kept = define(handler)
    with pytest.raises(InvalidJob, match=r"builtins.len and builtins.print"):
        define(print)
    assert kept.job_name == "unit.gone"


def test_a_prefix_is_set_once_for_a_package(modules):
    text = (
        "@callboard.job\ndef notify(): ...\n@callboard.job(name='exact')\ndef other(): ...\n"
        "class Report(callboard.Job):\n    def handle(self): ..."
    )
    tasks = modules("billing", tasks=text, __init__="callboard.prefix_jobs(__name__, 'billing')")
    assert (tasks.notify.job_name, tasks.other.job_name) == ("billing.notify", "exact")
    assert registry.definition_of(tasks.Report()).name == "billing.Report"
    assert modules(billingother="@callboard.job\ndef notify(): ...").notify.job_name == "notify"
    importlib.reload(sys.modules["billing"])
    assert importlib.reload(tasks).notify.job_name == "billing.notify"


def test_a_prefix_that_comes_too_late_or_is_none_is_refused(modules):
    with pytest.raises(InvalidJob, match="'late' has its name already: prefix_jobs comes before"):
        modules(shop3="@callboard.job\ndef late(): ...\ncallboard.prefix_jobs(__name__, 'shop')")
    with pytest.raises(InvalidArgument, match="the prefix of jobs"):
        callboard.prefix_jobs("shop", "a b")


def test_a_class_that_code_made_without_a_module_disturbs_no_prefix():
    type("MadeByCode", (callboard.Job,), {"__module__": None, "handle": lambda _self: None})
    callboard.prefix_jobs("package_of_nobody", "nobody")


def test_nameless_callable_needs_an_explicit_name():
    with pytest.raises(InvalidJob, match=r"print as a partial has no name.*callboard.job\(name="):
        callboard.job(functools.partial(print, "x"))
