"""Each route of the HTTP API refuses each token and link that is not for it, and a refusal changes nothing."""
# ruff: noqa: F811 - fixtures are imported

from __future__ import annotations

import logging
from itertools import count

import apijobs
import pytest
from apikit import EVERYTHING, KEY, api_key, bearer, http, make_api, queue  # noqa: F401 - fixtures
from asgikit import Http
from msgspec.structs import replace

import callboard
from callboard import testing
from callboard.config.api_tokens import make_token, now_ms
from callboard.config.environment_keys import job_secrets
from callboard.core.grants import SKEW_MS, ApiKeys, ApiToken, Link, matches
from callboard.core.kv.kinds import EVENT
from callboard.core.kv.values import InList
from callboard.core.revocations import revoke

OTHER_KEY = "another key of another installation"
OF_A_JOB = [
    ("GET", ""),
    ("GET", "/result"),
    ("GET", "/stream?after=end"),
    ("POST", "/events/approved"),
    ("POST", "/cancel"),
]
TOKEN_ROUTES = [
    *((method, "/v1/jobs/{id}" + rest) for method, rest in OF_A_JOB),
    ("GET", "/v1/jobs/{id}/why"),
    ("POST", "/v1/jobs"),
    ("GET", "/v1/openapi.json"),
]
LINK_ROUTES = [(method, "/v1/links/{link}" + rest) for method, rest in [*OF_A_JOB, ("GET", "/why"), ("POST", "")]]
APPROVAL_ROUTES = [
    ("GET", "/v1/approvals"),
    *(
        (method, base + rest)
        for base in ("/v1/jobs/{id}", "/v1/links/{link}")
        for method, rest in [("GET", "/approvals"), ("POST", "/approvals/approved")]
    ),
]
MESSAGE_ROUTES = [("POST", "/v1/jobs/{id}/messages"), ("POST", "/v1/links/{link}/messages")]
RESCHEDULE_ROUTE = ("POST", "/v1/jobs/{id}/reschedule")
VALUE_ROUTES = [("GET", "/v1/jobs/{id}/values/approved"), ("GET", "/v1/links/{link}/values/approved")]
FOREVER_MS = 1 << 50
TOKEN = ApiToken(0, FOREVER_MS, read=True, send=("approved",), cancel=True, name="shop", push=("http.ask",))
LINK = Link(FOREVER_MS, FOREVER_MS, read=True, send=("approved",), cancel=True, job_id="ours")


def token(key=KEY, **changed):
    return ApiKeys(key).sign(replace(TOKEN, **changed))


def link(key=KEY, **changed):
    return ApiKeys(key).sign(replace(LINK, **changed))


def forged(claims, signature):
    return f"{claims.partition('.')[0]}.{signature.partition('.')[2]}"


TOKENS = {  #                                                job  result stream send cancel why push openapi
    "everything": (token(), [200, 202, 204, 200, 202, 200, 201, 200]),
    "no read": (token(read=False), [403, 403, 403, 200, 202, 403, 201, 200]),
    "no send": (token(send=()), [200, 202, 204, 403, 202, 200, 201, 200]),
    "another event": (token(send=("approve",)), [200, 202, 204, 403, 202, 200, 201, 200]),
    "no cancel": (token(cancel=False), [200, 202, 204, 200, 403, 200, 201, 200]),
    "no push": (token(push=(), jobs=("http.*",)), [200, 202, 204, 200, 202, 200, 403, 200]),
    "pushes another": (token(push=("x",), jobs=("*",)), [200, 202, 204, 200, 202, 200, 403, 200]),
    "another job": (token(push=("http.add",)), [404, 404, 404, 404, 404, 404, 403, 200]),
    "its tenant": (token(tenant="acme"), [200, 202, 204, 200, 202, 403, 201, 200]),
    "another tenant": (token(tenant="acme2"), [404, 404, 404, 404, 404, 403, 403, 200]),
    "none": ("", [401] * 8),
    "expired": (token(expires_ms=1), [401] * 8),
    "revoked": (token(name="gone"), [401] * 8),
    "another key": (token(OTHER_KEY), [401] * 8),
    "changed": (forged(token(), token(read=False)), [401] * 8),
    "cut": (token()[:-1], [401] * 8),
    "a link": (link(), [401] * 8),
    "a relabelled link": (link().replace("cbl_", "cbt_"), [401] * 8),
}
LINKS = {  #                                                 job  result stream send cancel why form
    "everything": (link(), [200, 202, 204, 200, 202, 403, 200]),
    "read": (link(send=(), cancel=False), [200, 202, 204, 403, 403, 403, 403]),
    "mail": (link(read=False, cancel=False), [200, 403, 403, 200, 403, 403, 200]),
    "cancel": (link(read=False, send=()), [403, 403, 403, 403, 202, 403, 403]),
    "other events": (link(read=False, send=("approve *",)), [403, 403, 403, 403, 202, 403, 403]),
    "another job": (link(job_id="theirs"), [404, 404, 404, 404, 404, 403, 404]),
    "an earlier job of this id": (link(issued_ms=0), [404, 404, 404, 404, 404, 403, 404]),
    "expired": (link(expires_ms=1), [401] * 7),
    "another key": (link(OTHER_KEY), [401] * 7),
    "changed": (forged(link(), link(job_id="theirs")), [401] * 7),
    "cut": (link()[:-1], [401] * 7),
    "a token": (token(), [401] * 7),
}


def status_of(make_api, method, route, signed):
    with testing.as_default(testing.memory_queue(cron=False)) as queue:

        def facts():
            return list(queue.jobs()), list(queue.store.read_entries([InList(EVENT, "ours", 9)]).entries[0])

        queue.push(apijobs.ask.bind("acme"), id="ours")
        revoke(queue.store, "gone", 0)
        before = facts()
        body = {"/v1/jobs": '{"job": "http.ask"}', "/v1/links/{link}": "answer=yes"}.get(route, "true")
        # A valid token beside a link, in a cookie or in the query adds nothing.
        headers = {"Authorization": f"Bearer {token() if '{link}' in route else signed}", "Cookie": f"token={token()}"}
        url = f"{route.format(id='ours', link=signed)}{'&' if '?' in route else '?'}access_token={token()}"
        response = Http(make_api(jobs=[apijobs.ask])).ask(method, url, content=body, headers=headers)
        assert (facts() != before) == (response.is_success and method == "POST")
    assert response.is_success or response.headers["content-type"] == "application/problem+json"
    assert (response.headers["cache-control"], response.headers["referrer-policy"]) == ("no-store", "no-referrer")
    assert "set-cookie" not in response.headers
    return response.status_code


@pytest.mark.ci
@pytest.mark.parametrize("name", TOKENS)
def test_a_token_on_each_route(make_api, name):
    signed, expected = TOKENS[name]
    assert [status_of(make_api, *route, signed) for route in TOKEN_ROUTES] == expected


@pytest.mark.ci
@pytest.mark.parametrize("name", LINKS)
def test_a_link_on_each_route(make_api, name):
    signed, expected = LINKS[name]
    assert [status_of(make_api, *route, signed) for route in LINK_ROUTES] == expected


@pytest.mark.ci
def test_a_published_value_needs_the_grant_of_a_result(make_api):
    for route, grants in zip(VALUE_ROUTES, (TOKENS, LINKS), strict=True):
        for name, (signed, (_, of_result, *_)) in grants.items():
            assert status_of(make_api, *route, signed) == of_result, name


@callboard.job(name="refusals.question", tenant="acme")
def question():
    return callboard.current_job().receive("approved", question="Refund order 60?")


@pytest.mark.ci
@pytest.mark.parametrize(
    ("signed", "sees", "answers"),
    [
        (token(jobs=("*",)), True, True),
        (token(jobs=("*",), tenant="acme", read=False), True, True),
        (token(jobs=("*",), send=()), True, False),
        (token(jobs=("*",), send=("paid",), read=False), False, False),
        (token(jobs=("*",), tenant="acme2"), False, False),
        (token(), False, False),
        (token(OTHER_KEY, jobs=("*",)), False, False),
        (token(jobs=("*",), expires_ms=1), False, False),
        (link(read=False), True, True),
        (link(read=False, send=()), False, False),
        (link(job_id="theirs"), False, False),
        (link(issued_ms=0), False, False),
        (link(expires_ms=1), False, False),
        (link(OTHER_KEY), False, False),
    ],
    ids=count(),
)
def test_approvals_are_shown_and_answered_only_within_the_grant(http, queue, signed, sees, answers):
    queue.push(question.bind(), id="ours")
    testing.drain(queue)
    for method, route in APPROVAL_ROUTES:
        if ("{link}" in route) == signed.startswith("cbl_"):
            response = http.ask(
                method,
                route.format(id="ours", link=signed),
                content='{"approved": true}',
                headers={"Authorization": f"Bearer {signed}"},
            )
            assert ("order 60" in response.text) == (sees and method == "GET"), route
    assert (not queue.approvals()) == answers


@pytest.mark.parametrize(
    ("signed", "status"),
    [
        (token(send=("*",)), 200),
        (token(send=("messages",), tenant="acme"), 200),
        (token(), 403),
        (token(send=("*",), tenant="acme2"), 404),
        (token(send=("*",), push=("x",)), 404),
        (link(send=("messages",)), 200),
        (link(), 403),
        (link(send=("*",), issued_ms=0), 404),
    ],
    ids=count(),
)
def test_messages_are_posted_only_within_the_grant(http, queue, signed, status):
    queue.push(apijobs.ask.bind("acme"), id="ours")
    url = MESSAGE_ROUTES[signed.startswith("cbl_")][1].format(id="ours", link=signed)
    assert http.post(url, json=1, headers={"Authorization": f"Bearer {signed}"}).status_code == status
    assert queue.inbox("ours").messages == [1] * (status == 200)


@pytest.mark.parametrize(
    ("signed", "status"),
    [
        (token(reschedule=True), 200),
        (token(reschedule=True, tenant="acme"), 200),
        (token(), 403),
        (token(reschedule=True, tenant="acme2"), 404),
        (token(reschedule=True, push=("x",)), 404),
        (link(), 403),
    ],
    ids=count(),
)
def test_a_job_is_rescheduled_only_within_the_grant(http, queue, signed, status):
    queue.push(apijobs.ask.bind("acme"), id="ours", delay=60)
    before = queue.store.job("ours")
    url = f"/v1/links/{signed}/reschedule" if signed.startswith("cbl_") else RESCHEDULE_ROUTE[1].format(id="ours")
    assert http.post(url, json={"delay": 0}, headers={"Authorization": f"Bearer {signed}"}).status_code == status
    assert (queue.store.job("ours") != before) == (status == 200)


def test_the_tables_have_each_route_of_the_document(http):
    paths = http.get("/v1/openapi.json", headers=bearer()).json()["paths"]
    documented = {(method.upper(), path.replace("{name}", "approved")) for path in paths for method in paths[path]}
    tried = {(method, path.partition("?")[0]) for method, path in TOKEN_ROUTES + LINK_ROUTES + APPROVAL_ROUTES}
    tried |= {*MESSAGE_ROUTES, RESCHEDULE_ROUTE}
    tried.update(VALUE_ROUTES)
    assert documented == tried - {("GET", "/v1/links/{link}/why")}


def test_tenants_learn_nothing_of_each_other(http, queue):
    def push(tenant, job, key="k", **more):
        headers = bearer(tenant=tenant) | ({"Idempotency-Key": key} if key else {})
        return http.post("/v1/jobs", json={"job": job, "args": {"shop": tenant}} | more, headers=headers)

    first, second = push("a", "http.ask").json(), push("b", "http.ask").json()
    assert second["created"]
    ids = first["id"], queue.push(apijobs.add.bind(1)), "unknown"
    assert len({http.get(f"/v1/jobs/{one}", headers=bearer(tenant="b")).text for one in ids}) == 1
    assert push("b", "http.ask", None, id=first["id"]).status_code == 403
    assert push("b", "http.add", args={"a": 1}).status_code == 403
    holder, refused = push("a", "http.single").json()["id"], push("b", "http.single")
    assert refused.status_code == 409
    assert holder not in refused.text


def test_a_revoked_name_can_be_used_again(http, queue):
    revoke(queue.store, "shop", 5)
    assert [
        http.get("/v1/jobs/x", headers={"Authorization": f"Bearer {token(issued_ms=at_ms)}"}).json()["error"]
        for at_ms in (5, 6)
    ] == ["Revoked", "NotFound"]


def test_the_first_key_signs_and_both_verify():
    both = ApiKeys(f"{OTHER_KEY}, {KEY}")
    assert both.verify(token(), ApiToken) == both.verify(both.sign(TOKEN), ApiToken) == TOKEN
    assert ApiKeys(KEY).verify(both.sign(TOKEN), ApiToken) is None


def test_a_link_allows_for_clock_skew_and_for_debouncing(queue):
    debounced = queue.push(apijobs.calm.bind("a"))
    made = replace(LINK, issued_ms=now_ms())
    late_ms = made.issued_ms + SKEW_MS + 1
    assert made.covers(late_ms - 1)
    assert [replace(made, job_id=one).covers(late_ms) for one in ("ours", "0" * 32, "f" * 32, debounced)] == [
        False,
        False,
        False,
        True,
    ]


def test_only_the_star_is_special_in_patterns():
    assert matches("ok? [a] 1", ["ok? [a] *"])
    assert not matches("a", ["?", "[a]", "A", ""])


@pytest.mark.parametrize("key", ["", "short", f"{KEY},"])
def test_nothing_works_without_a_good_key(monkeypatch, make_api, queue, key):
    monkeypatch.setenv("CALLBOARD_API_KEY", key)
    for attempt in (make_api, lambda: queue.link("a"), lambda: make_token("a", **EVERYTHING)):
        with pytest.raises(callboard.UsageError, match="CALLBOARD_API_KEY"):
            attempt()


@pytest.mark.parametrize(
    "given",
    [
        {"expires": 0},
        {"expires": 31 * 86_400},
        {"read": False},
        {"send": True},
        {"send": ""},
        {"cancel": "no"},
        {"send": ["x" * 200] * 20},
    ],
)
def test_a_senseless_link_is_refused(queue, given):
    with pytest.raises(callboard.InvalidArgument):
        queue.link("a", **given)


@pytest.mark.parametrize("url", ["", "example.org/api", "https://example.org/?a"])
def test_a_link_needs_the_address(monkeypatch, queue, url):
    monkeypatch.setenv("CALLBOARD_API_URL", url)
    with pytest.raises(callboard.UsageError, match="CALLBOARD_API_URL"):
        queue.link("a")


def test_secrets_stay_out_of_logs_and_of_jobs_environments(http, queue, caplog):
    with caplog.at_level(logging.INFO, "callboard.api"):
        http.post(f"/v1/jobs/{queue.push(apijobs.ask.bind())}/events/{link()}", json=1, headers=bearer())
    assert "sent the event '***'" in caplog.text
    assert job_secrets({"CALLBOARD_API_KEY": KEY}, ()) == {"CALLBOARD_API_KEY": [KEY, ""]}


@pytest.mark.usefixtures("queue")
def test_only_listed_origins_get_cors(make_api):
    ours = "https://shop.example.org"
    asking = {
        "Access-Control-Request-Method": "POST",
        "Access-Control-Request-Headers": "authorization,content-type,traceparent,cache-control",
    }
    for origins, origin, allowed in [([ours], ours, ours), ([ours], f"{ours}.test", None), ([], ours, None)]:
        http = Http(make_api(origins=origins), {"Origin": origin})
        for response in (http.ask("OPTIONS", "/v1/jobs", headers=asking), http.post("/v1/jobs")):
            assert response.headers.get("access-control-allow-origin") == allowed
            assert "access-control-allow-credentials" not in response.headers
        assert http.ask("OPTIONS", "/v1/jobs", headers=asking).is_success == bool(allowed)
    for wrong in (["*"], ["null"], [f"{ours}/"], ours):
        with pytest.raises(callboard.InvalidArgument, match="origin"):
            make_api(origins=wrong)


def test_only_a_token_reads_the_result_of_a_step(make_api):
    assert status_of(make_api, "GET", "/v1/jobs/{id}/result?step=hello", token()) == 202
    assert status_of(make_api, "GET", "/v1/links/{link}/result?step=hello", link()) == 403
