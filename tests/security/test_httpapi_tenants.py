"""No id, key or tag lets a token reach beyond its tenant and jobs."""
# ruff: noqa: F811 - fixtures are imported

from __future__ import annotations

import os
import random
import threading
import uuid
from base64 import urlsafe_b64decode
from types import SimpleNamespace
from typing import Literal
from uuid import NAMESPACE_OID, uuid5

import msgspec
import pytest
from apikit import api_key, bearer, http, make_api, queue  # noqa: F401 - fixtures
from asgikit import Http

import callboard
from callboard import testing
from callboard.config.api_tokens import make_token
from callboard.core.durable.sagas import undo_workflow_id
from callboard.core.errors import Conflict
from callboard.core.registry import registry
from callboard.core.scheduling.debounce import find_job
from callboard.core.scheduling.schedule import tick_job_id
from callboard.core.storage.key_lists import tenant_and_keys
from callboard.workflows import children

SEEDS = int(os.environ.get("TENANT_SEEDS", "40"))
PATTERNS = [
    "{shop}-{item}",
    "{shop}-{item}",
    "{item}-{shop}",
    "{shop}{item}",
    "{shop}",
    "{item}",
    "a-{shop}",
    "k:{shop}:{item}",
]
TENANTS = [("a", "a-b"), ("a", "b-a"), ("a", "ab"), ("a", "a:b"), ("a", "b")]
ITEMS = ["1", "1", "1", "b", "a", "b-1", "b-1", "1-b", "b:1", "b1", "", "x" * 250, "b-" + "x" * 250, "\n"]


@pytest.fixture(autouse=True)
def only_these_jobs(monkeypatch):
    monkeypatch.setattr(registry, "_jobs", {})


def define(name="job", item_type=str, **options):
    def record(shop: str, item, waits: bool = False):  # noqa: FBT001, FBT002 - passed by name
        job = callboard.current_job()
        history = job.state.setdefault("history", []) if job.serial else []
        history.append([shop, str(item), waits and job.receive("go")])
        return history

    record.__annotations__["item"] = item_type
    return callboard.job(name=f"http.{name}", **{"tenant": "{shop}", **options})(record)


def define_parent(name, child, how="run"):
    def parent(shop: str, item: str, waits: bool = False):  # noqa: FBT001, FBT002 - passed by name
        bound = child.bind(shop, item, waits)
        if how == "run":
            return callboard.current_job().run("child", bound)
        return callboard.connect().push_many([bound])[0] if how == "push_many" else child.push(shop, item)

    async def async_parent(shop: str, item: str, waits: bool = False):  # noqa: FBT001, FBT002 - as above
        bound = child.bind(shop, item, waits)
        return await (callboard.current_job().arun("child", bound) if how == "arun" else child.apush(shop, item))

    return callboard.job(name=f"http.{name}", tenant="{shop}")(async_parent if how in ("arun", "apush") else parent)


def push(http, shop, item, job="job", headers=None, *, waits=False, **more):
    body = {"job": f"http.{job}", "args": {"shop": shop, "item": item, "waits": waits}, **more}
    return http.post("/v1/jobs", json=body, headers=bearer(tenant=shop) | (headers or {}))


def is_common(job):
    return registry.get(f"http.{job}").options.limit == ("{item}",)


def observe(make_api, requests, tenants):
    """Make the requests of these tenants. Return the responses that each got, and the limits and tags that it used."""
    seen, names, ids = {one: [] for one in tenants}, {one: set() for one in tenants}, {}
    with testing.as_default(testing.memory_queue(cron=False)) as queue:
        http = Http(make_api())
        for number, (tenant, method, details) in enumerate(requests):
            if method == "drain":
                testing.drain(queue)
            elif tenant in tenants and method == "push":
                response = push(http, tenant, **details)
                seen[tenant].append((number, response.status_code))
                if response.is_success:
                    ids[number] = response.json()["id"]
                    _, limits = tenant_and_keys(find_job(queue.store, ids[number]).key_spec)
                    names[tenant] |= {("limit", key) for key in limits if not is_common(details["job"])}
                    names[tenant] |= {("tag", tag) for tag in queue.job(ids[number]).tags}
            elif tenant in tenants and method == "python":
                ids[number] = queue.push(details.bind(tenant, ITEMS[number % 10]))
            elif tenant in tenants and method == "take id":
                push(http, tenant, "1", "plain", bearer(), id=f"id:{number}")
                with pytest.raises(Conflict):
                    queue.push_many([details.bind(tenant, "1")], ids=[f"id:{number}"])
            elif tenant in tenants:
                response = http.ask(
                    method,
                    f"/v1/jobs/{ids.get(details[0], 'unknown')}/{details[1]}",
                    json=tenant,
                    headers=bearer(tenant=tenant),
                )
                seen[tenant].append((number, response.status_code, response.text))
    return seen, names


def random_requests(rng, tenants, python_job=None):
    requests, pushes = [], []
    for _ in range(24):
        tenant = rng.choice(tenants)
        pushes.append((tenant, len(requests)))
        if python_job and tenant == tenants[0] and rng.random() < 0.6:
            requests.append((tenant, "python", python_job))
            continue
        requests.append(
            (
                tenant,
                "push",
                {
                    "job": rng.choice(["x", "y", "x", "y", "parent"]),
                    "item": rng.choice(ITEMS),
                    "waits": rng.random() < 0.2,
                    "tags": [f"shop:{rng.choice(tenants)}"] if rng.random() < 0.2 else None,
                    "id": "chosen" if rng.random() < 0.1 else None,
                    "headers": {"Idempotency-Key": "k"} if rng.random() < 0.2 else None,
                },
            )
        )
        if rng.random() < 0.5:
            method, route = rng.choice([("POST", "cancel"), ("POST", "events/go"), ("GET", "result"), ("drain", "")])
            requests.append((tenant, method, (rng.choice(pushes)[1], route)))
    return [*requests, (None, "drain", None), *((tenant, "GET", (number, "result")) for tenant, number in pushes)]


@pytest.mark.ci
@pytest.mark.parametrize("seed", [pytest.param(seed, marks=[pytest.mark.slow] * (seed > 3)) for seed in range(SEEDS)])
def test_each_tenant_gets_the_responses_that_it_would_get_alone(make_api, seed):
    rng = random.Random(seed)
    keys, with_python = rng.choices(PATTERNS, k=2), seed % 3 == 0
    for name, key in zip("xy", keys[:1] * 2 if with_python else keys, strict=True):
        options = [{"serial": key}, {"limit": key}, {"unique": key}, {"unique": callboard.Unique(key, debounce=600)}]
        job = define(name, tags=["shop:{shop}"], **options[seed % 4])
    parent = define_parent("parent", job)
    define("plain")
    tenants = rng.choice(TENANTS)
    requests = [*random_requests(rng, tenants, job if with_python else None), (rng.choice(tenants), "take id", parent)]
    together, names = observe(make_api, requests, tenants)
    assert not set.intersection(*names.values())
    for tenant in tenants:
        assert together[tenant] == observe(make_api, requests, [tenant])[0][tenant]


@pytest.mark.ci
@pytest.mark.parametrize(
    ("pattern", "shop", "item"),
    [
        ("{shop}-{item}", "acme", "1"),
        ("{shop}-{item}", "acme-eu", 1),
        ("{item}-{shop}", "acme-eu", 1),
        ("chat:{shop}:{item}", "acme-eu", "a-b"),
        ("{shop}-{item}", "acme", uuid.UUID(int=7)),
        ("ledger", "acme", "1"),
        ("{{{shop}}}{item}", "acme", "1"),
    ],
)
def test_token_continues_the_state_under_its_stored_key(http, queue, pattern, shop, item):
    define(item_type=type(item), serial=pattern).push(shop, item)
    assert push(http, shop, msgspec.to_builtins(item)).status_code == 201
    testing.drain(queue)
    assert len(queue.state(pattern.format(shop=shop, item=item))["history"]) == 2


@pytest.mark.ci
@pytest.mark.parametrize("option", ["serial", "limit"])
@pytest.mark.parametrize(
    ("pattern", "item"),
    [("{shop}-{item}", "eu-1"), ("{item}-{shop}", "1-eu"), ("{shop}{item}", "1"), ("{shop}-{item}", "x#" + "0" * 24)],
)
def test_key_that_could_be_another_tenants_is_refused_unless_shared(http, queue, make_api, option, pattern, item):
    define(**{option: pattern})
    assert push(http, "acme", item).json()["error"] == "KeyOutOfScope"
    assert not queue.jobs()
    assert push(Http(make_api(shared_keys=[pattern])), "acme", item).status_code == 201


@pytest.mark.parametrize("pattern", ["{shop}-{item}", "chat:{item}"])
def test_token_does_not_get_a_key_that_python_can_push_for_another_tenant(http, pattern):
    define(serial=pattern).push("acme", "eu-1")
    assert push(http, "acme-eu", "1").json()["error"] == "KeyOutOfScope"


def test_limit_without_the_tenant_is_shared_unless_it_reads_as_a_tenants(http):
    define(limit="host:{item}")
    define("own", limit="host:of:{shop}")
    assert [push(http, shop, item).status_code for item in ("x.org", "of:a") for shop in "ab"] == [201, 201, 201, 403]


@pytest.mark.ci
@pytest.mark.parametrize("how", ["run", "arun", "push", "apush", "push_many"])
@pytest.mark.parametrize(
    ("pattern", "shared", "runs"),
    [("chat:{item}", [], 1), ("chat:{item}", ["chat:{item}"], 2), ("chat:{shop}:{item}", [], 2)],
)
def test_descendants_of_a_tokens_job_use_only_its_tenants_keys(make_api, queue, how, pattern, shared, runs):
    parent = define_parent("parent", define_parent("child", define(tenant=None, serial=pattern), how), how)
    parent.push("a", "1")
    push(Http(make_api(shared_keys=shared)), "a", "1", "parent")
    testing.drain(queue)
    assert len(queue.state(pattern.format(shop="a", item="1"))["history"]) == runs
    assert any("does not name the tenant" in str(one.error) for one in queue.jobs()) == (runs == 1)


@pytest.mark.parametrize("debounce", [None, 60])
def test_unique_key_that_a_tokens_job_pushes_counts_per_tenant(http, queue, debounce):
    define_parent("parent", define(unique=callboard.Unique("page:{item}", debounce=debounce), queue="later"), "push")
    ids = [push(http, shop, "1", "parent").json()["id"] for shop in "aab"]
    callboard.Client().pause("later")
    testing.drain(queue)
    first, repeat, other = (queue.result(one, 0) for one in ids)
    assert first == repeat != other


def test_limit_keys_that_the_application_lists_are_shared(http):
    define(item_type=Literal["small", "large"], limit=["api", "model:{item}"], tags=["size:{item}"])
    assert [push(http, shop, "small", tags=["urgent"]).status_code for shop in "ab"] == [201, 201]


def test_token_does_not_reach_the_keys_of_a_job_that_it_does_not_cover(http, queue):
    define("state", tenant=None, serial="{item}")
    define("once", tenant=None, unique="{item}")
    bill = define("bill", tenant=None, serial="account:{item}", unique="billing")
    token = bearer(push=["http.state", "http.once"])
    assert [push(http, "a", item, "state", token).status_code for item in ("7", "account:7")] == [201, 403]
    assert push(http, "a", "account:7", "state", bearer()).status_code == 201
    assert [push(http, "a", "billing", "once", token).status_code for _ in range(2)] == [201, 200]
    assert queue.job(bill.push("a", "7")).name == "http.bill"


@pytest.mark.parametrize(
    "unique", ["page:{item}", callboard.Unique("page:{item}", debounce=60), callboard.Unique("page", debounce=60)]
)
def test_unique_key_without_the_tenant_counts_per_tenant(http, caplog, unique):
    define(unique=unique)
    assert [push(http, shop, "1").status_code for shop in "abab"] == [201, 201, 200, 200]
    assert caplog.text.count("a key of its own") == 1


def test_debounced_job_of_another_tenant_is_not_replaced(http, queue):
    job_id = queue.push(define(unique=callboard.Unique("{shop}:{item}", debounce=60)).bind("acme-eu", "1"), tenant="b")
    before = find_job(queue.store, job_id)
    assert push(http, "acme-eu", "1").status_code == 409
    assert find_job(queue.store, job_id) == before


def test_tenant_can_not_hold_a_shared_unique_key_by_a_delay(http):
    define(unique="import")
    assert [push(http, "a", "1", delay=delay).status_code for delay in (3600, 0)] == [403, 201]


def test_tenant_can_delay_a_job_with_its_own_unique_key(http):
    define(unique="import:{shop}")
    assert [push(http, shop, "1", delay=3600).status_code for shop in "aba"] == [201, 201, 200]


def test_ids_that_callboard_derives_are_refused(http, queue):
    define()
    derived = push(http, "a", "1", headers={"Idempotency-Key": "k"}).json()["id"]
    assert push(http, "a", "1", headers=bearer(), id=derived).status_code == 200
    callboard.Client().purge("default")
    assert push(http, "a", "1", headers=bearer(), id=str(uuid5(NAMESPACE_OID, "bill:0"))).status_code == 201
    scheduler = callboard.Scheduler(queue)
    scheduler.add(callboard.job(name="beat:bill")(lambda: None).bind(), "@daily", name="bill")
    scheduler.sync("shop")
    for job_id in (
        tick_job_id("bill", 0),
        tick_job_id("b" * 200, 0),
        undo_workflow_id("a"),
        derived,
        children.new_id(SimpleNamespace(job_id="a", name="a")),
        str(uuid5(NAMESPACE_OID, "bill:1")),
    ):
        assert push(http, "a", "1", headers=bearer(), id=job_id).status_code == 403, job_id


def test_push_whose_id_a_token_took_for_another_job_raises(http, queue):
    job, refund = define().bind("a", "1"), define("refund").bind("a", "1")
    push(http, "a", "1", headers=bearer(), id="refund:1")
    for what in (refund, callboard.chain(refund)):
        with pytest.raises(Conflict, match="its id 'refund:1' belongs to job"):
            queue.push(what, id="refund:1")
    assert queue.push(job, id="refund:1") == "refund:1"


def test_token_with_id_patterns_chooses_only_those(http):
    define()
    assert [
        push(http, "a", "1", headers=bearer(ids=["web:*"]), id=one).status_code for one in ("web:1", "refund:1", None)
    ] == [201, 403, 201]


def test_token_without_id_patterns_has_the_nine_fields_that_older_servers_accept():
    claims = make_token("shop", push=["a"]).removeprefix("cbt_").partition(".")[0]
    assert len(msgspec.msgpack.decode(urlsafe_b64decode(claims + "=="))) == 9


@pytest.mark.parametrize("route", ["result", "stream"])
def test_open_request_does_not_follow_its_id_to_another_tenants_job(http, queue, monkeypatch, route):
    @callboard.job(name="http.talk", tenant="{shop}")
    def talk(shop: str):
        callboard.current_job().emit(shop)
        return shop

    read = getattr(callboard.Queue, f"a{route}")

    def reuse_id_and_read(*args, **kwargs):
        callboard.Client().purge("default")
        queue.push(talk.bind("private"), id="reused")
        thread = threading.Thread(target=testing.drain, args=(queue,))
        thread.start()
        thread.join()
        return read(*args, **kwargs)

    queue.push(talk.bind("a"), id="reused")
    monkeypatch.setattr(callboard.Queue, f"a{route}", reuse_id_and_read)
    text = http.get(f"/v1/jobs/reused/{route}", headers=bearer(tenant="a")).text
    assert queue.result("reused", 0) == "private"
    assert "private" not in text


@pytest.mark.ci
@pytest.mark.parametrize("job", ["job", "parent"])
@pytest.mark.parametrize("pattern", ["build", "{item}", "{shop}-{item}", "k:{shop}:{item}"])
def test_a_token_replaces_only_the_jobs_of_its_tenant(http, queue, pattern, job):
    define_parent("parent", define(unique=callboard.Unique(pattern, replace=True), delay=60), "push")
    for shop, item in [("a", "b-1"), ("a-b", "1"), ("b", "b-1"), ("b", "b-1")]:
        assert push(http, shop, item, job).status_code == 201
        testing.drain(queue)
    assert [one.state for one in queue.jobs(name="http.job")] == ["delayed", "cancelled", "delayed", "delayed"]


def test_a_token_does_not_replace_another_tenant_that_the_application_gave_its_key(http, queue):
    job = define(item_type=int, unique=callboard.Unique("k:{shop}:{item}", replace=True))
    other = queue.push(job.bind("b", 1), unique=callboard.Unique("k:a:1", replace=True))
    assert (push(http, "a", 1).status_code, queue.job(other).state) == (409, "waiting")
