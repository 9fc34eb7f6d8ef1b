"""Approvals, entities and the overview's totals, on pages and in commands."""

from __future__ import annotations

import html
import os
import re
from pathlib import Path

import pytest
from apikit import KEY, served
from browser import board, browsers
from clikit import Place
from durablekit import open_lab
from kit import eventually
from webkit import EVIL, Board

import callboard
from callboard.web.access import Role

APP = """
from pathlib import Path
import callboard

@callboard.job(serial="customer:{customer}", tenant="acme", strict=True)
def refund(customer: int, order: int, cents: int):
    job = callboard.current_job()
    if cents < 0:
        raise callboard.PermanentError("the bank refused")
    if cents >= 500:
        approved = job.receive("approved", 86_400, question="Refund this order?",
                               details={"order": order, "cents": cents})
        return [approved, *job.reply("approved")]
    job.state["refunds"] = [*job.state.get("refunds", []), {"order": order, "cents": cents}]

@callboard.on_approval
def notify(approval):
    Path(f"link{approval.details['order']}").write_text(approval.link(by="ada"))
"""


@callboard.job(name="paged.refund", serial=EVIL)
def refund(order: str):
    job = callboard.current_job()
    job.state.update(city="Quito", iban="DE89", remark=EVIL)
    if order != "small":
        job.receive("ok", question=f"Refund to Quito {EVIL}", details={"order": order, "iban": "DE89", EVIL: EVIL})


@pytest.fixture
def lab():
    with open_lab() as made:
        for order in ("small", "large", "next"):
            made.queue.push(refund.bind(order), id=order)
        made.work()
        yield made


def site_of(lab, role="operate", **settings):
    site = Board("memory://approvals", role, **settings)
    site.client._target.queue = lab.queue
    return site


def form_on(page):
    return {name: html.unescape(value) for name, value in re.findall(r'type="hidden" name="(\w+)" value="(.*?)"', page)}


def pages(site):
    return [site.page("approvals"), site.page("job", id="large"), site.page("entity", key=EVIL)]


@pytest.mark.ci
def test_overview_counts_failed_jobs_sleepers_and_approvals(lab):
    lab.start(lambda: 1 / 0, max_attempts=1)
    lab.start(lambda: callboard.current_job().sleep("rest", 60))
    text = " ".join(re.sub("<[^>]*>", " ", site_of(lab).page()).split())
    assert "1 job has failed" in text
    assert "Failed 1 1 in the last hour" in text
    assert "Asleep 2 in a sleep or wait Approvals 1 open" in text


@pytest.mark.ci
def test_pages_escape_mask_and_hide_questions_and_state(lab):
    for page in pages(site_of(lab, masks=["iban"])):
        assert [word in page for word in ("Quito", ">Approve<", "DE89", EVIL, "ok: yes")] == [True] * 2 + [False] * 3
    for page in pages(site_of(lab, "read", seeing=Role.OPERATE)):
        assert not any(word in page for word in ("Quito", "DE89", ">Approve<"))


def test_answer_needs_role_origin_and_confirmation_and_is_recorded(lab):
    site, reader = site_of(lab, name="ada"), site_of(lab, "read", seeing=Role.OPERATE)
    confirmation = site.give("deny", **form_on(site.page("approvals")), reason="far too much").text
    form = form_on(confirmation)
    assert reader.give(**form).status_code == 403
    assert site.give(**form, headers={"sec-fetch-site": "cross-site"}).status_code == 403
    assert [site.give(**form).status_code for _ in range(2)] == [303, 409]
    lab.work()
    assert all(words in site.page("job", id="large") for words in ("false, from ada", "far too much", "Quito"))
    assert "far too much" not in reader.page("job", id="large")


@callboard.job(name="paged.ask_twice")
def ask_twice():
    job = callboard.current_job()
    job.receive("first", question="Ship it?")
    job.receive("second", question="Ship it abroad?")


@pytest.mark.parametrize("page", ["approvals", "jobs"])
def test_selected_approvals_are_answered_together_but_never_a_later_question(lab, monkeypatch, page):
    monkeypatch.setattr("callboard.web.bulk.SOON_S", 60)
    for job_id in "abc":
        lab.queue.push(ask_twice.bind(), id=job_id)
    lab.work()
    site, query = site_of(lab, name="ada"), {"q": "state:delayed"} if page == "jobs" else {}
    shown = dict(re.findall(r'name="(approval-\w+)" value="([abc])"', site.page(page, **query)))
    ticked = {name: job_id for name, job_id in shown.items() if job_id != "c"}
    fields = {**shown, **query, "id": "a b"} if query else ticked
    lab.queue.send("b", "first", "yes")
    lab.work()

    assert site.give("approve", **(shown | query if query else {}), sure="yes").status_code == 400
    assert site_of(lab, "read").give("approve", **fields, sure="yes").status_code == 403
    confirmation = site.give("approve", **fields).text
    assert "Approve 2 requests?" in confirmation
    answer = site.give(**dict(re.findall(r'type="hidden" name="([\w-]+)" value="(.*?)"', confirmation)))
    assert answer.headers["location"].startswith(f"/{page}")
    assert "Approve: 1 of 2 done; 1 skipped: no longer open." in site.page(page, **query)
    lab.work()
    still_open = {one.job_id: one.name for one in lab.queue.approvals()}
    assert still_open == {"a": "second", "b": "second", "c": "first", "large": "ok"}
    assert "true, from ada" in site.page("job", id="a")


def fits_both_widths(browser, name):
    for width in (390, 1440):
        browser.size(width, 900)
        assert browser.run("return document.documentElement.scrollWidth") <= width
        if folder := os.environ.get("CALLBOARD_LOOK"):
            browser.picture(Path(folder, f"{name}-{width}.png"))


def answer_in_the_dashboard(browser, url):
    browser.open(url)
    browser.until(".totals a", "Approvals\n3\nopen")
    fits_both_widths(browser, "overview")
    browser.click(".totals a", "Approvals")
    browser.until(".approval", "Refund this order?")
    fits_both_widths(browser, "approvals")
    browser.click(".approval a", "refund:60")
    browser.until("#why", "It has waited")
    fits_both_widths(browser, "approval-job")
    browser.click(".facts a", "customer:7")
    browser.until("h1", "refund has the turn, and 1 job waits.")
    fits_both_widths(browser, "entity")
    browser.one("textarea").type("paid before")
    browser.click("button", "Deny")
    browser.click("dialog button", "Deny")
    browser.until("#why", "It completed")


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_people_answer_in_the_dashboard_by_a_link_and_by_a_command(tmp_path, tmp_path_factory):
    (tmp_path / "refunds.py").write_text(APP)
    place = Place(tmp_path)
    place.env.update(CALLBOARD_API_KEY=KEY, CALLBOARD_API_URL="/")
    with (
        place.node(app="refunds"),
        board(place, "--role", "operate") as url,
        served(place) as api,
        browsers(tmp_path_factory.mktemp("browser")) as make,
    ):
        for order, (customer, cents) in enumerate(((7, 90), (7, -1), (7, 500), (7, 20), (8, 700), (9, 900)), 58):
            place.client.push_named(
                "refund", {"customer": customer, "order": order, "cents": cents}, id=f"refund:{order}"
            )
        link, browser = tmp_path / "link62", make()
        answer_in_the_dashboard(browser, url)
        eventually(lambda: link.exists() and link.read_text(), 60, "the hook has run")
        browser.open(api.url.rstrip("/") + link.read_text())
        browser.until("dl", "700")
        fits_both_widths(browser, "approval-link")
        browser.one("textarea").type("checked")
        browser.click("button", "Yes")
        browser.until("h1", "Thank you")
        assert browser.complaints() == []
        assert "cents: 900" in place.ok("approvals")
        assert [one["details"] for one in place.run("approvals", "--json").json] == [{"order": 63, "cents": 900}]
        assert "open approvals: 1" in place.ok("status")
        assert place.run("entity", "customer:9", "--json").json["turn"]["id"] == "refund:63"
        assert "refund:59" in place.ok("entity", "customer:7")
        assert "approved: Refund this order? (order: 63" in place.ok("approve", "refund:63", "--reason", "by phone")
        assert place.run("deny", "refund:63").code == 4
        results = place.client.queue.results(["refund:60", "refund:62", "refund:63"], timeout=60)
        assert [one[::2] for one in results] == [[False, "paid before"], [True, "checked"], [True, "by phone"]]
        assert all(words in place.ok("job", "refund:62") for words in ("question: Refund", "sent by: the link of ada"))


@pytest.mark.ci
def test_jobs_page_counts_a_sleeper_with_a_key_only_where_it_is_listed(lab):
    site = site_of(lab)
    for state, job_id in ("delayed", "large"), ("waiting", "next"):
        page = site.page("jobs", q=f"state:{state}")
        assert ("1 job matches." in page, f"id={job_id}" in page) == (True, True)
