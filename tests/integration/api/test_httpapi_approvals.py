"""Approvals by links and tokens."""

from __future__ import annotations

import html
import re

import pytest
from apikit import api_key, bearer, http, make_api, queue
from webkit import EVIL

import callboard
from callboard import testing
from callboard.config.api_tokens import api_keys
from callboard.core.grants import Link

__all__ = ["api_key", "http", "make_api", "queue"]

BROWSER = {"accept": "text/html"}


@callboard.job(name="desk.asks", tenant="{shop}")
def asks(shop: str):
    job = callboard.current_job()
    details = {"shop": shop, EVIL: EVIL, "card_token": "tok_7"}
    return [job.receive("approve it", 86_400, question=f"Refund {EVIL}?", details=details), *job.reply("approve it")]


@pytest.fixture(autouse=True)
def _asked(queue):
    for shop in ("acme", "bolt"):
        queue.push(asks.bind(shop), id=shop)
    testing.drain(queue)


def result(queue, job_id):
    testing.drain(queue)
    return queue.result(job_id, timeout=0)


def key_on(page):
    return html.unescape(re.search('name="approval" value="(.*?)"', page)[1])


@pytest.mark.ci
@pytest.mark.parametrize("send", ["approve it", "approve *"])
def test_links_page_shows_the_details_and_records_holder_and_reason(http, queue, send):
    link = queue.link("acme", send=send, by="ada")
    page = http.get(link, headers=BROWSER).text
    assert ("<dt>shop</dt><dd>acme</dd>" in page, page.count(html.escape(EVIL)), "tok_7" in page) == (True, 3, False)
    form = {"approval": key_on(page), "answer": "no", "reason": "too\r\nmuch"}
    assert "Already answered" in http.post(queue.link("bolt", send=send), data=form).text
    assert http.post(link, data={**form, "reason": "x" * 501}).status_code == 422
    assert "recorded: no" in http.post(link, data=form).text
    assert "Already answered" in http.post(link, data={**form, "answer": "yes"}).text
    assert "<form" not in http.get(link, headers=BROWSER).text
    assert (result(queue, "acme"), len(queue.approvals())) == ([False, "the link of ada", "too\nmuch"], 1)


def test_link_sees_and_answers_only_the_events_that_it_may_send(http, queue):
    other, key = queue.link("acme", send="paid *"), key_on(http.get(queue.approvals("acme")[0].link()).text)
    assert "Refund" not in http.get(other, headers=BROWSER).text
    assert http.get(f"{other}/approvals").json()["approvals"] == []
    assert http.get(f"{queue.link('acme')}/approvals").status_code == 403
    http.post(other, data={"approval": key, "answer": "yes"})
    assert http.post(f"{other}/approvals/approve it", json={"approved": True}).status_code == 403
    assert queue.approvals("acme")


def test_link_of_an_approval_lasts_until_its_deadline(queue):
    (approval,) = queue.approvals("acme")
    link = api_keys().verify(approval.link().rpartition("/")[2], Link)
    assert (link.expires_ms > approval.expires_at.timestamp() * 1000, link.read) == (True, False)


def test_tenants_token_lists_and_answers_only_its_own(http, queue):
    def listed(**permissions):
        token = bearer(**{"jobs": ["desk.*"]} | permissions)
        return sorted(one["id"] for one in http.get("/v1/approvals", headers=token).json()["approvals"])

    assert (listed(), listed(tenant="acme")) == (["acme", "bolt"], ["acme"])
    assert listed(jobs=["other"]) == listed(read=False, send=["paid"]) == []
    acme, body = bearer(jobs=["desk.*"], tenant="acme"), {"approved": True, "reason": "fine", "by": "ada"}
    assert http.get("/v1/jobs/bolt/approvals", headers=acme).status_code == 404
    assert http.get("/v1/approvals", params={"from": "x"}, headers=acme).status_code == 422
    assert http.post("/v1/jobs/bolt/approvals/approve it", json=body, headers=acme).status_code == 404
    assert [
        http.post("/v1/jobs/acme/approvals/approve it", json=body, headers=acme).json()["accepted"] for _ in range(2)
    ] == [True, False]
    assert result(queue, "acme") == [True, "token shop for ada", "fine"]


def test_link_does_not_answer_in_advance_what_a_rerun_will_ask(http, queue):
    link = queue.approvals("acme")[0].link()
    queue.rerun("acme", "approve it")
    page = http.get(link, headers=BROWSER).text
    http.post(link, data={"answer": "yes"})
    testing.drain(queue)
    assert (len(queue.approvals("acme")), "<form" in page) == (1, False)
    assert "recorded: yes" in http.post(link, data={"answer": "yes"}).text
