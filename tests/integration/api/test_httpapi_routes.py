"""The routes of the HTTP API, called in this process on the testing kit's queue."""
# ruff: noqa: F811 - fixtures are imported

from __future__ import annotations

import asyncio
import json
import logging
import re
from contextlib import ExitStack, closing

import apijobs
import pytest
from apikit import api_key, bearer, events, http, make_api, queue  # noqa: F401 - fixtures
from asgikit import Http
from starlette.applications import Starlette
from starlette.routing import Mount

import callboard
from callboard import testing
from callboard.api import limits
from callboard.api.problems import Refusal
from callboard.core.grants import ApiToken, Link
from callboard.core.monitoring.changes import read_changes, words_of
from callboard.core.registry import registry


@pytest.fixture
def shop(queue, make_api):  # noqa: ARG001 - the API uses the default queue
    return Http(make_api(), bearer())


def push(shop, job, args=None, headers=None, **more):
    return shop.post("/v1/jobs", json={"job": f"http.{job}", "args": args or {}, **more}, headers=headers)


def answer(response):
    return response.status_code, response.json()


def stream(shop, job_id, **how):
    return list(events(shop.get(f"/v1/jobs/{job_id}/stream", **how).iter_lines()))


def test_a_job_from_its_push_to_its_result(queue, make_api):
    shop = Http(Starlette(routes=[Mount("/my/v1", make_api())]), bearer())
    body, job = {"job": "http.ask", "args": {"event": "a/b ü"}, "id": "a/result", "tags": ["t"]}, "/my/v1/v1/jobs"
    assert answer(shop.post(job, json=body)) == (201, {"id": "a/result", "created": True})
    assert answer(shop.post(job, json=body)) == (200, {"id": "a/result", "created": False})
    assert queue.job("a/result").tags == ("shop:acme", "t")
    job += "/a%2Fresult"
    testing.drain(queue)
    assert shop.get(job).json()["waits_for"] == [{"for": "event", "name": "a/b ü", "until": None}]
    assert "a/b ü" in shop.get(f"{job}/why").json()["sentence"]
    assert shop.get(f"{job}/result?wait=0.01").status_code == 202
    assert answer(shop.get(f"{job}/result?step=draft")) == (200, {"value": "AAA="})
    assert [shop.post(f"{job}/events/a%2Fb ü", json=[n]).json()["accepted"] for n in (1, 2)] == [True, False]
    testing.drain(queue)
    assert answer(shop.get(f"{job}/result?wait=60")) == (200, {"value": [1]})
    assert shop.get(f"{job}/result?step=other").json()["error"] == "NoSuchStep"
    assert shop.post(f"{job}/events/late", json=1).status_code == 410
    assert answer(shop.post(f"{job}/cancel")) == (202, {"state": "completed"})


def test_token_with_the_permission_reschedules_a_waiting_job(shop, queue, make_api):
    mover, path = Http(make_api(), bearer(reschedule=True)), "/v1/jobs/a/reschedule"
    push(shop, "add", {"a": 1}, id="a", delay=3_600)
    link = queue.link("a", cancel=True)
    assert [shop.post(one, json={"delay": 0}).status_code for one in (path, f"{link}/reschedule")] == [403, 403]
    assert [mover.post(path, json=body).status_code for body in ({}, {"delay": -1}, {"delay": "5"})] == [422] * 3
    assert mover.post("/v1/jobs/nobody/reschedule", json={"delay": 0}).status_code == 404
    status, body = answer(mover.post(path, json={"delay": 60}))
    assert (status, body["due"]) == (200, shop.get("/v1/jobs/a").json()["times"]["due"])
    assert mover.post(path, json={"delay": 0}).status_code == 200
    testing.drain(queue)
    status, body = answer(mover.post(path, json={"delay": 0}))
    assert (status, "it has ended" in body["detail"]) == (409, True)


def test_tenants_token_puts_off_no_job_with_a_unique_key(queue, make_api):
    mover = Http(make_api(), bearer(reschedule=True, tenant="acme"))
    for job_id, tenant, unique in (("own", "acme", None), ("unique", "acme", "k"), ("other", "globex", None)):
        queue.push(apijobs.add.bind(1), id=job_id, tenant=tenant, unique=unique, delay=60)
    asked = (("own", 600), ("unique", 600), ("unique", 0), ("other", 0))
    found = [mover.post(f"/v1/jobs/{job_id}/reschedule", json={"delay": delay}) for job_id, delay in asked]
    assert [one.status_code for one in found] == [200, 403, 200, 404]


def test_arguments_arrive_as_their_types(shop, queue):
    who = {"homes": [{"zip": 1}]}
    push(
        shop,
        "typed",
        {
            "items": [{"count": 2, "size": "l"}],
            "who": who,
            "either": {"text": "x"},
            "data": "AP8=",
            "at": "2030-01-01T08:00:00+02:00",
            "price": "1.10",
            "path": "a/b",
            "anything": [{}],
        },
        id="a",
    )
    push(shop, "person", {"who": who}, id="b")
    push(shop, "resize@2", {"width": 4}, bearer(push=["http.resize"]), id="c")
    push(shop, "pay", {"cents": 1, "price": {"cents": 2}}, bearer(tenant="a"))
    testing.drain(queue)
    assert [shop.get(f"/v1/jobs/{one}/result").json()["value"] for one in "abc"] == [
        [
            "[Item(count=2, size=<Size.LARGE: 'l'>)]",
            "Person(homes=[Address(zip=1)])",
            "Problem(text='x')",
            r"b'\x00\xff'",
            "'2030-01-01T08:00:00+02:00'",
            "Decimal('1.10')",
            "'b'",
            "[{}]",
        ],
        who,
        4,
    ]
    assert queue.jobs(name="http.pay")[0].result == [1, "me", 2, "a"]


@pytest.mark.parametrize(
    ("job", "args", "more", "fields"),
    [
        ("add", {"b": True, "c": 1}, {}, ["args.a", "args.c", "args.b"]),
        ("typed", {"items": [{"count": 1}, {"count": 0}]}, {}, ["args.items[1].count"]),
        ("typed", {"items": [{}], "path": 1}, {}, ["args.items[0].count", "args.path"]),
        ("person", {"who": {"homes": [{"zip": "x"}]}}, {}, ["args.who.homes[0].zip"]),
        ("pay", {"cents": -1, "price": {"cents": 0}}, {}, ["args.cents", "args.price.cents"]),
        ("pay", {"cents": 1, "to": "you"}, {}, ["args.to"]),
        ("resize@2", {"width": 3}, {}, ["args"]),
        ("ask", {}, {"queue": "vip"}, ["queue"]),
        ("ask", {}, {"id": "a~b"}, ["id"]),
        ("ask", {}, {"delay": -1}, ["delay"]),
        ("ask", {}, {"id": "a", "headers": {"Idempotency-Key": "k"}}, ["Idempotency-Key"]),
        ("asc", {}, {}, ["job"]),
        ("socket", {"peer": 1}, {}, ["job"]),
    ],
)
def test_an_error_names_the_field(shop, queue, job, args, more, fields):
    status, problem = answer(push(shop, job, args, **more))
    assert (status, [one["field"] for one in problem["errors"]]) == (422, fields)
    assert not queue.jobs()


def test_an_idempotency_key_counts_per_token_and_job(shop):
    key = {"Idempotency-Key": "k"}
    pushes = [
        push(shop, job, {"shop": "a"}, bearer(name) | key)
        for name, job in [("a", "ask"), ("a", "ask"), ("b", "ask"), ("a", "single"), ("a", "calm"), ("a", "calm")]
    ]
    assert [one.status_code for one in pushes] == [201, 200, 201, 201, 201, 200]
    assert len({one.json()["id"] for one in pushes}) == 4
    assert push(shop, "fail", id=pushes[0].json()["id"]).status_code == 409
    assert shop.post(f"/v1/jobs/{pushes[-1].json()['id']}/events/x", json=1).status_code == 409


def test_repeated_request_does_not_replace_a_debounced_job(shop, queue):
    responses = [push(shop, "calm", {"shop": "a"}, {"Idempotency-Key": key}, tags=[key]) for key in "aba"]
    assert queue.job(responses[-1].json()["id"]).tags == ("b",)


def test_push_takes_null_for_omitted_members_and_a_byte_order_mark(shop):
    body = json.dumps({"job": "http.ask", "args": None, "id": None, "delay": None, "tags": None})
    assert shop.post("/v1/jobs", content=body.encode("utf-8-sig")).status_code == 201


@pytest.mark.parametrize("job_id", ["a", "a/result", "a//b/"])
def test_routes_are_found_in_the_scope_that_litestar_passes(queue, make_api, job_id):
    async def mounted(scope, receive, send):
        path = re.sub("/+", "/", scope["path"].removeprefix("/my/api") + "/")
        await make_api()({**scope, "path": path}, receive, send)

    queue.push(apijobs.ask.bind(), id=job_id)
    assert Http(mounted, bearer()).get(f"/my/api/v1/jobs/{job_id.replace('/', '%2F')}").json()["id"] == job_id


def test_unserialisable_result_is_not_blamed_on_result_ttl(shop, queue, monkeypatch):
    monkeypatch.setattr(registry, "_jobs", dict(registry._jobs))
    ids = callboard.job(name="http.opaque")(lambda: monkeypatch).push(), apijobs.single.push("a")
    testing.drain(queue)
    details = [shop.get(f"/v1/jobs/{one}/result").json()["detail"] for one in ids]
    assert [("serialised" in one, "result_ttl" in one) for one in details] == [(True, False), (False, True)]


def test_jobs_without_a_result(shop, queue):
    push(shop, "fail", id="failed")
    push(shop, "single", {"shop": "a"}, id="lost")
    push(shop, "add", {"a": 1}, id="cancelled", delay=60)
    testing.drain(queue)
    assert answer(shop.post("/v1/jobs/cancelled/cancel")) == (202, {"state": "cancelled"})
    found = [shop.get(f"/v1/jobs/{one}/result").json() for one in ("failed", "cancelled", "lost")]
    assert [(one["status"], one.get("state")) for one in found] == [(409, "failed"), (409, "cancelled"), (410, None)]
    job = shop.get("/v1/jobs/failed").json()
    assert (job["attempt"], job["error"], found[0]["kind"]) == (2, {"kind": "ValueError"}, "ValueError")
    assert "private" not in f"{job}{found}"
    seen = stream(shop, "failed")
    assert [one.name for one in seen[:3]] == ["message", "rollback", "message"]
    assert seen[-1] == ("end", {"state": "failed"}, "end")


def test_a_stream_continues_behind_an_id(shop, queue):
    queue.send(queue.push(apijobs.ask.bind(), id="a"), "approved")
    testing.drain(queue)
    hello, bye, end = stream(shop, "a")
    assert hello.data == {"step": "hello", "value": "hello\nacme"}
    assert stream(shop, "a", params={"after": hello.id}) == [bye, end]
    assert stream(shop, "a", params={"after": hello.id}, headers={"Last-Event-ID": bye.id}) == [end]
    assert stream(shop, "a", params={"after": "0-0-00000000"}) == [("reset", {}, "start"), hello, bye, end]
    assert shop.get("/v1/jobs/a/stream?after=x").json()["errors"][0]["field"] == "after"


def test_a_mail_s_link_changes_nothing_until_a_button_posts(http, queue):
    job_id = queue.push(apijobs.ask.bind(event="<ok>"))
    link = queue.link(job_id, read=False, send="<ok>")
    assert http.ask("HEAD", link).status_code == 200
    assert http.get(f"{link}/events/<ok>").status_code == 405
    assert http.post(link).status_code == 422
    assert "<h1>&lt;ok&gt;?</h1>" in http.get(f"{link}?answer=yes").text
    assert "recorded: no" in http.post(link, data={"answer": "no"}).text
    assert "changed nothing" in http.post(link, data={"answer": "yes"}).text
    assert "<form" not in http.get(link).text
    testing.drain(queue)
    assert queue.result(job_id) is False
    assert "<p>The job has ended" in http.get(link, headers={"Accept": "text/html"}).text


def test_a_link_serves_a_workflow(http, queue):
    link = queue.link(queue.push(callboard.chain(apijobs.ask.bind())), send="approved")
    testing.drain(queue)
    assert [one["name"] for one in http.get(link).json()["waits_for"]] == ["approved"]
    assert http.post(f"{link}/events/approved", json=7).json() == {"accepted": True}
    testing.drain(queue)
    assert http.get(f"{link}/result").json() == {"value": 7}


@pytest.mark.usefixtures("queue")
def test_the_document_has_the_jobs_that_are_offered_to_the_token(make_api):
    def offered(jobs, **permissions):
        text = Http(make_api(jobs=jobs), bearer(**permissions)).get("/v1/openapi.json").text
        schemas = json.loads(text)["components"]["schemas"]
        assert {one.removeprefix("#/components/schemas/") for one in re.findall('ref":"(.*?)"', text)} <= set(schemas)
        return {
            name.removeprefix("Push.http."): one["properties"]["args"]
            for name, one in schemas.items()
            if name.startswith("Push.")
        }

    assert set(offered(None)) == {"add", "typed", "person", "pay", "ask", "fail", "single", "calm", "resize_2"}
    assert set(offered(None, tenant="a")) == {"pay", "ask", "single", "calm"}
    assert set(offered([apijobs.add, apijobs.Resize, "http.ask"])) == {"add", "resize_2", "ask"}
    assert offered([]) == offered(None, push=["callboard.*"]) == {}
    assert offered(None, push=["http.add"]) == {
        "add": {
            "type": "object",
            "properties": {"a": {"type": "integer"}, "b": {"type": "integer"}},
            "required": ["a"],
            "additionalProperties": False,
        }
    }
    assert push(Http(make_api(jobs=[apijobs.add]), bearer()), "ask").json()["error"] == "UnknownJob"
    with pytest.raises(callboard.InvalidJob, match="peer is a socket"):
        make_api(jobs=[apijobs.needs_socket])


def test_a_celery_task_is_not_offered_since_its_arguments_can_name_other_tasks(shop, monkeypatch):
    monkeypatch.setattr(registry, "_jobs", dict(registry._jobs))

    class Task(callboard.Job):
        job_name = "http.task"
        celery: dict | None = None

        def handle(self):
            """As the job of a task on a `--celery` node."""

        handle.__module__ = "callboard.celery_broker.pool"

    assert "Celery" in push(shop, "task", {"celery": {}}).json()["detail"]


def test_the_default_store_is_that_of_the_default_queue(make_api, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("callboard.connections.state.process.configured", None)
    api = make_api()
    with closing(callboard.configure("sqlite:///configured.db")) as queue:
        assert Http(api).get(queue.link(apijobs.add.push(1))).status_code == 200


def test_audit_trail_records_user_and_action(queue, make_api, caplog):
    shop = Http(api := make_api(), bearer())
    with caplog.at_level(logging.INFO, "callboard.api"):
        for job_id in "abb":
            push(shop, "ask", id=job_id)
        push(shop, "ask", id="c", headers=bearer("bank"))
        shop.post(queue.link("a", send="*") + "/events/paid", json="private")
        shop.post("/v1/jobs/b/cancel")
    api.close()
    assert {words_of(one).text for one in read_changes(queue.store).changes} == {
        "token shop pushed 2 jobs in default",
        "token bank pushed 1 job in default",
        "a link sent an event to 1 job in default",
        "token shop cancelled 1 job",
    }
    assert {
        "token shop pushed job a (http.ask)",
        "a link sent the event 'paid' to job a",
        "token shop cancelled job b",
    } <= set(caplog.messages)
    assert queue.job("c").headers["pushed_by"] == "token bank"


def test_limits_of_a_body(shop, queue, monkeypatch):
    async def endless():
        while True:
            yield b" " * 100_000

    async def stalled():
        yield await asyncio.Future()

    route = f"/v1/jobs/{queue.push(apijobs.ask.bind())}/events/e"
    for body, status in [
        ("[" * 64 + "]" * 64, 200),
        ("[" * 65 + "]" * 65, 422),
        ("[" * 500_000, 422),
        ("{", 400),
        ("NaN", 400),
        (b'"\xff"', 400),
        (r'"\ud800"', 400),
        ("9" * 30, 422),
        ("1e999", 400),
        (f'"{"x" * 70_000}"', 413),
        (endless(), 413),
    ]:
        assert shop.post(route, content=body).status_code == status, str(body)[:70]
    assert shop.post("/v1/jobs", content=stalled(), headers={"Content-Length": "1048577"}).status_code == 413
    monkeypatch.setattr(limits, "BODY_TIMEOUT_S", 0.01)
    assert shop.post(route, content=stalled()).status_code == 408


def test_the_rate_limit_is_per_token_and_second(queue, make_api):
    shop, now_s = Http(api := make_api(rate_per_s=2), bearer()), 1.0
    api._service.quotas._clock = lambda: now_s
    job = f"/v1/jobs/{queue.push(apijobs.add.bind(1), id='a')}"
    assert [shop.get(job).status_code for _ in range(3)] == [200, 200, 429]
    assert shop.get(f"{job}/stream").headers["retry-after"] == "1"
    (event,) = stream(shop, "a", headers={"Last-Event-ID": "start", "Accept": "text/event-stream"})
    assert (event.name, event.data["error"]) == ("problem", "RateLimited")
    assert shop.get(job, headers=bearer("other")).status_code == 200
    now_s += 1
    assert shop.get(job).status_code == 200


def test_one_link_or_tenant_can_not_take_all_streams():
    quotas, common = limits.Quotas(1, 150), (0, 0, True, (), False)
    for _ in range(2):
        with ExitStack() as held:
            for grant, most, status in [
                (Link(*common, "a"), 20, 429),
                (ApiToken(*common, "a", tenant="t"), 100, 429),
                (ApiToken(*common, "a"), 30, 503),
            ]:
                for _ in range(most):
                    held.enter_context(quotas.stream(grant))
                with pytest.raises(Refusal) as refused:
                    held.enter_context(quotas.stream(grant))
                assert refused.value.problem.status == status


def test_a_full_queue_is_429(shop):
    callboard.Client().limit("default", max_depth=1)
    assert [push(shop, "add", {"a": 1}).status_code for _ in range(2)] == [201, 429]


@callboard.job(name="routes.publisher", unique=callboard.Unique("publisher", replace=True))
def publisher():
    callboard.current_job().publish("cart/items", ["tea"])


def test_a_published_value_is_served_or_its_absence_explained(http, queue):
    def get(path):
        return http.get(f"/v1/jobs/{path}", headers=bearer(jobs=["routes.*"]))

    for job_id in ("old", "new"):
        queue.push(publisher.bind(), id=job_id)
    assert get("new/values/cart%2Fitems?wait=0.01").status_code == 202
    testing.drain(queue)
    assert get("new/values/cart%2Fitems").json() == {"value": ["tea"]}
    assert [get(path).status_code for path in ("new/values/x", "new/values/%00", "old/values/x")] == [404, 422, 409]
    assert "Replaced" in get("old").text
