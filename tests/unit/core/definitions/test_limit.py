"""`Limit` in a job's definition, and under the testing kit."""

from __future__ import annotations

import re
from datetime import timedelta

import pytest

import callboard
from callboard import Limit, testing
from callboard.core.definitions import limit_checks
from callboard.core.definitions.argument_keys import split_pattern
from callboard.core.errors import InvalidArgument, InvalidJob
from callboard.core.records import KeyLimit
from callboard.core.registry import registry

API = Limit("api", rate=2, per=timedelta(minutes=1))


@pytest.fixture(autouse=True)
def _own_app(monkeypatch):
    monkeypatch.setattr(registry, "_jobs", {})


def define(name, limit):
    def call(account: str = "a") -> None:
        """Do nothing."""

    return callboard.job(name=name, limit=limit)(call)


@pytest.mark.parametrize("given", [API, [API, "plain"], {API: 2, "plain": 1}])
def test_functions_and_classes_declare_limits(given):
    class Limited(callboard.Job):
        limit = given

        def handle(self) -> None:
            """Do nothing."""

    define("limited", given)
    for spec in map(registry.spec, ("Limited", "limited")):
        assert spec.limits == {"api": KeyLimit(None, 2, 60.0)}
        assert spec.options.limit == (("api",) if given is API else ("api", "plain"))
        assert spec.options.costs == ((("api", 2),) if isinstance(given, dict) else None)


@pytest.mark.parametrize(
    ("key", "numbers", "message"),
    [
        ("api", {}, "limits nothing"),
        ("api", {"rate": "100/m"}, "rate=100, per=60"),
        ("api", {"running": -1}, "Limit(running=...)"),
        ("api", {"rate": 1, "per": 0}, "Limit(per=...)"),
        ("api", {"running": 1, "per": 60}, "give both"),
        ("account:*", {"running": 1}, "name an argument"),
        ("{account}:api", {"running": 1}, "before its first placeholder"),
        ("account:{acount}", {"running": 1}, "not an argument of it"),
        ('{"a": 1}', {"running": 1}, "must name one of its arguments"),
    ],
)
@pytest.mark.filterwarnings("ignore:.*is not an argument")
def test_mistakes_are_named(key, numbers, message):
    with pytest.raises((InvalidArgument, InvalidJob), match=re.escape(message)):
        define("mistaken", Limit(key, **numbers))


@pytest.mark.parametrize(("first", "second"), [("api", "api"), ("a:{account}:read", "a:{account}:write")])
def test_two_limits_of_a_key_are_an_error(first, second):
    define("first", Limit(first, rate=2, per=60))
    define("same", Limit(second, rate=2, per=timedelta(minutes=1)))
    with pytest.raises(InvalidJob, match=r"has two limits: .* in job 'same', and .* in job 'other'"):
        define("other", Limit(second, rate=3, per=60))


def test_a_reloaded_module_may_change_its_limit():
    for running in (2, 3):
        for name in ("first", "second"):
            define(name, Limit("api", running=running))
    assert [spec.limits for spec in registry.specs()] == [{"api": KeyLimit(3)}] * 2


@pytest.mark.parametrize("order", [1, -1])
def test_a_key_that_only_begins_alike_warns(order):
    first, second = [Limit("account:{account}", running=2), "account:{account}:import"][::order]
    define("first", first)
    with pytest.warns(UserWarning, match="applies to it too"):
        define("second", second)


@pytest.mark.parametrize("key", ["api{}:{{account}}", "api{}", "api:{{account}}"], ids=["patterns", "plain", "shared"])
def test_defining_a_job_parses_no_keys_of_the_others(monkeypatch, key):
    for number in range(50):
        define(f"call{number}", Limit(key.format(number), running=3))
    parsed = []
    monkeypatch.setattr(limit_checks, "split_pattern", lambda key: parsed.append(key) or split_pattern(key))
    define("last", Limit(key.format(50), running=3))
    assert len(parsed) < 10


def test_a_push_declares_nothing():
    with pytest.raises(InvalidArgument, match="belongs in a job's definition"):
        testing.memory_queue().push(define("plain", None).bind(), limit=API)


def test_the_kit_gives_each_key_its_limit():
    clock = testing.FakeClock()
    queue = testing.memory_queue(clock)
    call = define("call", Limit("account:{account}", rate=2, per=60))
    queue.push_many([call.bind(account) for account in "aaabbb"])
    testing.drain(queue)
    assert len(queue.jobs(state="completed")) == 4
    clock.advance(65)
    testing.drain(queue)
    assert len(queue.jobs(state="completed")) == 6
