"""Events as webhook providers send them."""
# ruff: noqa: F811 - fixtures are imported

from __future__ import annotations

import apijobs
import pytest
from apikit import api_key, http, make_api, queue  # noqa: F401 - fixtures

from callboard import testing
from callboard.api.webhooks import FORM, MULTIPART


def raw(content, content_type=FORM):
    return {"content": content, "headers": {"Content-Type": content_type}}


@pytest.fixture
def url(queue):
    return queue.link(queue.push(apijobs.ask.bind(), id="job"), read=False, send="*") + "/events/approved"


@pytest.mark.parametrize(
    ("sent", "value"),
    [
        (raw("To=%2B1+2&Empty=&n=1&n=%C3%BC"), {"To": "+1 2", "Empty": "", "n": ["1", "ü"]}),
        (raw("name=J%F6rg&charset=windows-1252"), {"name": "Jörg", "charset": "windows-1252"}),
        (raw("name=J%F6rg", f"{FORM}; charset=ISO-8859-1"), {"name": "Jörg"}),
        (
            {"data": {"ö": "ü\r\n"}, "files": {"f": ("a.png", b"\xff\r\n\r\n")}},
            {"ö": "ü\r\n", "f": {"filename": "a.png", "content_type": "image/png", "content": b"\xff\r\n\r\n"}},
        ),
        (raw('{"a": "b=c"}'), {"a": "b=c"}),
        (raw("false", "text/plain"), False),
        (raw("<paid/>", "text/xml"), "<paid/>"),
        (raw(b'\xef\xbb\xbf{"a": 1}', "application/json"), {"a": 1}),
        ({}, None),
        (raw(""), None),
    ],
)
def test_job_receives_the_body(http, queue, url, sent, value):
    assert http.post(url, **sent).json() == {"accepted": True}
    testing.drain(queue)
    assert queue.result("job", 0) == value


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (raw('{"a": "b=c"'), 400),
        (raw("False"), 400),
        (raw("a=%FF"), 400),
        (raw("a=1", f"{FORM}; charset=zlib"), 400),
        (raw("a=1", "application/json"), 400),
        (raw("--b\r\nA: b\r\n\r\ncut", f"{MULTIPART}; boundary=b"), 400),
        (raw("a=" + "%41" * 100_000), 413),
        ({"json": {"event": "endpoint.url_validation"}}, 422),
    ],
)
def test_refused_body_is_not_the_answer(http, url, sent, status):
    assert http.post(url, **sent).status_code == status
    assert http.post(url, json=1).json() == {"accepted": True}


@pytest.mark.parametrize(
    ("method", "sent", "expected"),
    [
        ("POST", {"data": {"payload": "{}"}, "headers": {"X-GitHub-Event": "ping"}}, "false"),
        ("POST", {"json": {"type": "url_verification", "challenge": "c4"}}, "c4"),
        ("POST", {"data": {"ssl_check": "1", "token": "t"}}, "false"),
        ("POST", {"params": {"validationToken": "c 4"}}, "c 4"),
        ("POST", {"headers": {"X-Goog-Resource-State": "sync"}}, "false"),
        ("POST", {"json": {}, "headers": {"X-Hook-Secret": "c4"}}, "c4"),
        (
            "POST",
            {
                "json": [
                    {"eventType": "Microsoft.EventGrid.SubscriptionValidationEvent", "data": {"validationCode": "c4"}}
                ]
            },
            '"validationResponse":"c4"',
        ),
        ("GET", {"params": {"hub.mode": "subscribe", "hub.challenge": "c4"}}, "c4"),
        ("GET", {"params": {"hub.challenge": ""}, "json": True}, ""),
        ("POST", {"json": {"events": []}, "headers": {"X-Hook-Signature": "5e"}}, "false"),
        ("POST", {"json": {"type": "app_rate_limited", "api_app_id": "A1"}}, "false"),
        ("POST", {"json": {"subscription": {}}, "headers": {"Twitch-Eventsub-Message-Type": "revocation"}}, "false"),
        (
            "POST",
            {"json": {"subscription": {"status": "webhook_callback_verification_pending"}, "challenge": "c4"}},
            "c4",
        ),
        ("HEAD", {"json": True}, ""),
    ],
)
def test_ping_is_acknowledged_and_is_not_the_answer(http, url, method, sent, expected):
    response = http.ask(method, url, **sent)
    assert response.status_code == 200
    assert expected in response.headers.get("x-hook-secret", response.text)
    assert http.post(url, json=1, headers={"X-GitHub-Event": "push"}).json() == {"accepted": True}


@pytest.mark.parametrize("asleep", [False, True])
def test_repeated_delivery_succeeds_after_the_job_has_ended(http, queue, url, asleep):
    if asleep:
        testing.drain(queue)
    http.post(url, json=1)
    testing.drain(queue)
    assert queue.result("job", 0) == 1
    assert http.post(url, json=1).json() == {"accepted": False}
    assert http.post(f"{url}-never-sent", json=1).status_code == 410
