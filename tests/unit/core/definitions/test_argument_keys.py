"""Keys that are made of a job's arguments, and `limit` and `tenant` in a job's class."""

from __future__ import annotations

import enum
import uuid
from datetime import date

import pytest

import callboard
from callboard import Tenant, Unique, Workflow, result
from callboard.core.body import read_body
from callboard.core.cluster.socket_messages import KnownJobs
from callboard.core.messages import decode_message, encode_message
from callboard.core.registry import registry
from callboard.core.storage.key_spec import unpack_key_spec
from callboard.core.storage.unique_keys import bare_key
from callboard.pushes.job_template import job_of_spec
from callboard.testing import FakeClock, drain, memory_queue


class Zone(enum.Enum):
    EU = "eu"


@callboard.job(name="keys.sync", limit=["account:{customer}", "api"], tenant=Tenant("{customer}", 2))
def sync(customer: str) -> str:
    return customer


@callboard.job(name="keys.report", unique=Unique("report:{who}:{day}:{zone}", period=60))
def report(who: uuid.UUID, day: date, zone: Zone = Zone.EU) -> None:
    """Nothing."""


@callboard.job(name="keys.loose", limit="of:{what}", unique="{{{what}}}")
def loose(what=7) -> None:
    """Nothing."""


def keys(job) -> tuple:
    """Return the keys that the leader uses; the body must agree."""
    spec, declared = unpack_key_spec(job.key_spec), read_body(job.body).options
    assert (declared.get("limit", ()), declared.get("tenant")) == (spec.keys, spec.tenant)
    return spec.keys, spec.tenant and spec.tenant.name


def told(name: str):
    """The job's spec, as a node sends it to clients without its code."""
    specs = tuple(spec for spec in registry.specs() if spec.name == name)
    return decode_message(encode_message(KnownJobs(specs))).specs[0]


def test_each_way_of_pushing_makes_each_job_s_own_keys():
    clock = FakeClock()
    queue = memory_queue(clock)
    queue.push(sync.bind("a"))
    queue.push(sync.bind("b"))
    queue.push_many([sync.bind("c"), sync.bind("d")])
    queue.push(Workflow().add("all", [sync.bind("e"), sync.bind("f")]))
    with callboard.Scheduler(queue) as scheduler:
        scheduler.add(sync.bind("g"), "@hourly")
        clock.advance(3_600)
    queue.store.push([job_of_spec(told("keys.sync"), {}, {}, {"customer": "h"})])
    pushed = [job for job in queue.store.pushed if job.name == "keys.sync"]
    assert list(map(keys, pushed)) == [((f"account:{one}", "api"), one) for one in "abcdefgh"]
    assert unpack_key_spec(pushed[0].key_spec).tenant == Tenant("a", 2)
    assert len(drain(queue).completed) == 8


def test_a_push_by_name_meets_the_key_of_a_push_with_the_code():
    who, queue = uuid.uuid4(), memory_queue()
    first = queue.push(report.bind(who, date(2026, 7, 1)))
    assert bare_key(queue.store.pushed[0].unique) == f"report:{who}:2026-07-01:eu"
    named = job_of_spec(told("keys.report"), {}, {}, {"who": str(who), "day": "2026-07-01"})
    assert queue.store.push([named]).ids == (first,)
    assert queue.push(report.bind(who, date(2026, 7, 1), Zone.EU)) == first
    assert queue.push(report.bind(who, date(2026, 7, 2))) != first


def test_key_given_at_push_is_literal():
    queue = memory_queue()
    job = queue.prepare(sync.bind("a"), {"limit": "account:{id}", "unique": '{"a": 1}'})
    assert (keys(job), bare_key(job.unique)) == ((("account:{id}",), "a"), '{"a": 1}')


def test_two_braces_are_one_and_arguments_are_no_patterns():
    assert bare_key(memory_queue().prepare(loose.bind(), {}).unique) == "{7}"
    assert keys(memory_queue().prepare(loose.bind("{what}"), {}))[0] == ("of:{what}",)


@pytest.mark.parametrize("odd", ["x" * 500, "a*", "a\nb"])
def test_invalid_key_value_keeps_its_prefix_and_stays_distinct(odd):
    made = [keys(memory_queue().prepare(loose.bind(one), {}))[0][0] for one in (odd, odd, odd + "y")]
    assert made[0] == made[1] != made[2]
    assert made[0].startswith("of:")


@pytest.mark.parametrize(
    ("key", "says"),
    [
        ("{customer}:{custmer}", "did you mean 'customer'"),
        ("{customer}{rest}", "not an argument"),
        ("{customer.id}", "nothing else"),
        ("{customer[0]}", "nothing else"),
        ("{customer}{", "write two"),
        ("{customer!r}", "nothing else"),
        ("{customer:>9}", "nothing else"),
    ],
)
@pytest.mark.parametrize("option", ["limit", "unique", "tenant"])
def test_a_key_is_checked_when_the_job_is_defined(option, key, says):
    with pytest.raises(callboard.InvalidJob, match=says):
        callboard.job(name="keys.wrong", **{option: key})(lambda customer, **rest: (customer, rest))
    assert registry.find("keys.wrong") is None


@pytest.mark.parametrize("key", ['{"a": 1}', '{"a": {"b": 1}}', "a{"])
def test_a_key_that_has_no_placeholder_stays_as_it_is(key):
    job = callboard.job(name=f"keys.literal-{key.encode().hex()}", unique=key)(lambda customer: customer)
    assert bare_key(memory_queue().prepare(job.bind(7), {}).unique) == key


def test_argument_that_makes_no_key_is_refused_before_any_write():
    queue = memory_queue()
    with pytest.raises(callboard.InvalidArgument, match="is sent as list"):
        queue.push_many([*(loose.bind(n) for n in range(600)), loose.bind([1])])
    with pytest.raises(callboard.InvalidArgument, match="would be empty"):
        queue.push(sync.bind(""))
    with pytest.raises(callboard.InvalidArgument, match="result of a step"):
        queue.push(Workflow().add("a", sync.bind("a")).add("b", sync.bind(customer=result("a"))))
    assert not queue.store.pushed


def test_a_class_says_limit_and_tenant_as_its_other_options():
    class Charge(callboard.Job):
        order: int
        shop: str = "main"
        job_name = "keys.charge"
        limit = "stripe"
        tenant = "shop {shop}"

        def handle(self) -> None:
            """Nothing."""

    class Refund(Charge):
        job_name = "keys.refund"
        limit = ("stripe", "order:{order}")
        job_tenant = None

    assert keys(memory_queue().prepare(Charge(1), {})) == (("stripe",), "shop main")
    assert keys(memory_queue().prepare(Refund(1), {})) == (("order:1", "stripe"), None)


def test_a_class_may_have_a_limit_and_a_tenant_of_its_own():
    class Page(callboard.Job):
        tenant: str = "acme"
        job_name = "keys.page"
        limit = 100

        def handle(self) -> None:
            """Nothing."""

    assert memory_queue().prepare(Page(), {}).key_spec is None


@callboard.job(name="keys.tagged", tags=["customer:{customer}", "json {{}}", "zone:{zone}"])
def tagged(customer, zone: Zone = Zone.EU) -> None:
    """Nothing."""


def test_tags_are_made_of_arguments_as_keys_are():
    def tags(job) -> tuple:
        return read_body(job.body).options["tags"]

    queue = memory_queue()
    by_name = job_of_spec(registry.spec("keys.tagged"), {"customer": 4711}, {})
    assert tags(queue.prepare(tagged.bind(4711), {})) == tags(by_name) == ("customer:4711", "json {}", "zone:eu")
    assert tags(queue.prepare(tagged.bind(1), {"tags": ["as {it} is"]})) == ("as {it} is",)
    assert len(tags(queue.prepare(tagged.bind("x\n" * 200), {}))[0]) == 100
    with pytest.raises(callboard.InvalidArgument, match="a tag is made of customer, which is sent as list"):
        queue.push(tagged.bind([1]))
