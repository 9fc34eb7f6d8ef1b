"""Keys that can't do what they say are refused, keys of data are not, and an empty option removes the job's."""

from __future__ import annotations

import json
from urllib.parse import quote

import pytest

import callboard
from callboard import testing
from callboard.core.registry import registry
from callboard.core.storage.key_spec import as_stored
from callboard.core.storage.unique_keys import bare_key
from callboard.pushes.job_template import job_of_spec

KEYS = ("unique", "serial", "limit", "tenant", "tags")
EMPTY = {"unique": False, "serial": False, "limit": [], "tenant": False, "tags": []}


@pytest.fixture(autouse=True)
def queue(monkeypatch):
    monkeypatch.setattr(registry, "_jobs", {})
    with testing.as_default(testing.memory_queue()) as made:
        yield made


def sync(customer: str = "acme", queue: str = "", timeout: int = 0) -> None:
    """Do nothing, with parameters that are named like options."""


def option(name, key):
    return {name: [key] if name == "tags" else key}


def key_of(queue, name, job_id):
    (job,) = (one for one in testing.pushed(queue) if one.id == job_id)
    found = {"serial": job.serial, "limit": job.keys, "tenant": job.tenant, "tags": job.tags}
    key = (bare_key(queue.store.job(job_id).unique or "") or None) if name == "unique" else found[name]
    return (key[0] if isinstance(key, (list, tuple)) else key) if key else None


@pytest.mark.parametrize("name", KEYS)
@pytest.mark.parametrize(("key", "said"), [("a:{custmer}", "mean 'customer'"), ("a:{}", "write two")])
def test_an_unknown_placeholder_is_refused(name, key, said):
    with pytest.raises(callboard.InvalidJob, match=said):
        callboard.job(**option(name, key))(sync)


@pytest.mark.parametrize("name", KEYS)
def test_a_definition_takes_doubled_braces_and_any_data(queue, name):
    job = callboard.job(**option(name, "{{id}}:{customer}"))(sync)
    assert key_of(queue, name, job.push("{customer}")) == "{id}:{customer}"


@pytest.mark.parametrize("name", KEYS)
def test_a_placeholder_is_refused_wherever_a_push_takes_options(queue, name):
    job, given = callboard.job(sync), option(name, "sync:{customer}")
    whole, of_step = ({}, given) if name == "serial" else (given, {})
    for push in (
        lambda: queue.push(job.bind("a"), **given),
        lambda: queue.push_many([job.bind("a")], **given),
        lambda: job.using(**given),
        lambda: job_of_spec(registry.spec("sync"), {}, given),
        lambda: queue.push(callboard.Workflow("flow").add("step", job.bind("a"), **of_step), **whole),
        lambda: callboard.Scheduler(queue).add(job.bind("a"), "@daily", **given),
    ):
        with pytest.raises(callboard.InvalidArgument, match="f-string"):
            push()
    assert testing.pushed(queue) == []


@pytest.mark.parametrize("name", ["unique", "serial"])
@pytest.mark.parametrize("key", ["sync:{custmer}", "sync:{row.id}"])
def test_a_unique_or_serial_key_takes_no_other_name_in_braces(queue, name, key):
    job = callboard.job(sync)
    with pytest.raises(callboard.InvalidArgument, match="quote"):
        queue.push(job.bind(), **{name: key})
    assert key_of(queue, name, queue.push(job.bind(), **{name: quote(key)})) == quote(key)


@pytest.mark.parametrize("name", ["unique", "serial"])
@pytest.mark.parametrize("defined", [{}, {"tags": ["{customer}"]}])
def test_many_jobs_have_the_same_rule_for_other_names_as_one(queue, name, defined):
    job, given = callboard.job(**defined)(sync), {name: "GET /users/{id}"}
    pushes = [
        lambda text: queue.push_many([job.bind("{id}"), job.bind(text)], **given),
        lambda text: queue.push_many([job.bind(), job.using(**given).bind(text)]),
    ]
    if name == "serial":
        pushes.append(lambda text: queue.push(callboard.Workflow("flow").add("step", job.bind(text), **given)))
    for push in pushes:
        with pytest.raises(callboard.InvalidArgument, match="quote"):
            push("acme")
    assert testing.pushed(queue) == []
    for push in pushes:
        assert push("/users/{id}")


@pytest.mark.parametrize("name", ["unique", "serial"])
def test_many_jobs_take_their_definitions_keys_and_json(queue, name):
    job, key = callboard.job(**{name: "{{id}}:{customer}"})(sync), json.dumps({"id": 1})
    ids = queue.push_many([job.bind("a"), job.using(**{name: key}).bind()])
    assert [key_of(queue, name, one) for one in ids] == ["{id}:a", key]


@pytest.mark.parametrize("name", KEYS)
def test_a_pushs_key_may_have_braces_of_data(queue, name):
    job = callboard.job(sync)
    for customer, key in [("a", json.dumps({"customer": {"id": 1}})), ("{customer}", "to:{customer}"), ("{x}", "{x}")]:
        assert key_of(queue, name, queue.push(job.bind(customer), **option(name, key))) == key
    assert key_of(queue, "limit", queue.push(job.bind(), limit="GET /users/{id}")) == "GET /users/{id}"


def test_what_a_stored_job_hands_on_is_not_refused(queue):
    child = callboard.job(sync)

    @callboard.job(tenant="{shop}")
    def parent(shop: str) -> None:
        callboard.current_job().run("child", child.bind(shop[1:]))

    job_id = parent.push("{customer}")
    testing.drain(queue)
    assert queue.job(job_id).state == "completed"
    stored = {"limit": {"2/s": 2}, "tags": ["{customer}"], "serial": "{customer}", "tenant": ["{customer}", 1.0]}
    copy = queue.push(child.bind(), **{name: as_stored(value) for name, value in stored.items()})
    assert [key_of(queue, name, copy) for name in stored] == ["2/s", "{customer}", "{customer}", "{customer}"]


@pytest.mark.parametrize("name", KEYS)
@pytest.mark.parametrize("key", ["mail", "mail:{customer}"])
def test_an_empty_option_removes_the_definitions_and_none_leaves_it(queue, name, key):
    job, empty = callboard.job(**option(name, key))(sync), {name: EMPTY[name]}
    report = type("Report", (callboard.Job,), {"job_serial": "a", **option(name, "a"), "handle": lambda _: None})
    by_name = job_of_spec(registry.spec("sync"), {}, empty)
    queue.store.push([by_name])
    ids = [
        job.using(**empty).push(),
        job.using(**empty).using(priority=1).push(),
        job.using(**option(name, "own")).using(**empty).push(),
        queue.push(job.bind(), **empty),
        queue.push(job.using(**option(name, "own")).bind(), **empty),
        *queue.push_many([job.bind()], **empty),
        queue.push(report(**empty)),
        by_name.id,
    ]
    assert [key_of(queue, name, one) for one in ids] == [None] * len(ids)
    assert key_of(queue, name, job.using(**{name: None}).push()) == key.format(customer="acme")
    assert key_of(queue, name, queue.push(job.using(**empty).bind(), **option(name, "push"))) == "push"


def test_a_step_without_its_own_limit_keeps_the_workflows(queue):
    job = callboard.job(limit={"mail": 3})(sync)
    flow_id = queue.push(callboard.Workflow("flow").add("step", job.bind(), limit=[]), limit="flow")
    assert [one.keys for one in testing.pushed(queue) if one.name == "sync"] == [("flow",)]
    testing.drain(queue)
    assert queue.job(flow_id).state == "completed"


@pytest.mark.parametrize("name", ["tenant", "unique", "serial", "queue"])
def test_a_number_for_a_text_is_named_as_such(queue, name):
    with pytest.raises(callboard.InvalidArgument, match="'7' as int: give a string"):
        queue.push(callboard.job(sync).bind(), **{name: 7})
