"""What a node's code declares, as commands and the dashboard show and change it."""

from __future__ import annotations

import pytest
from browser import board, browsers
from clikit import Place
from declaredkit import spec, start

import callboard
from callboard.core.records import KeyLimit

APP = """
import callboard

@callboard.job(limit=callboard.Limit("stripe", running={running}, rate=100, per=60), cron="{cron}")
def charge():
    pass
"""


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


@pytest.fixture
def store(place):
    with callboard.connect(f"sqlite:///{place.folder}/callboard.db") as queue:
        yield queue.store


def test_an_override_through_a_deploy(place):
    (place.folder / "billing.py").write_text(APP.format(running=20, cron="@yearly"))
    with place.node(app="billing"):
        assert place.ok("limit").strip() == "stripe: 20 at once, 100 in 60 s (declared by charge)"
    assert "--rate 100 no longer applies" in place.run("limit", "--key", "stripe", "--running", "5").err
    (place.folder / "billing.py").write_text(APP.format(running=30, cron="@monthly"))
    with place.node("--app", "shop", app="billing") as node:
        assert node.wait_event("node.limit_overridden")["limit"] == "5 at once"
        assert node.wait_event("node.schedules")["removed"] == ["charge@yearly"]
    assert "5 at once (set by an operator; the code of charge has 30 at once, 100 in 60 s)" in place.ok("limit")
    shown = place.run("limit", "--json").json["stripe"]
    assert (shown["running"], shown["override"]["running"], shown["code"]["running"]) == (5, 5, 30)
    for wrong in ((), ("emails",), ("--key", "stripe", "--rate", "1")):
        assert "--reset takes a key" in place.run("limit", "--reset", *wrong).err
    assert place.ok("limit", "--key", "stripe", "--reset").startswith("stripe: 30 at once, 100 in 60 s (declared")


def test_a_key_is_shown_with_its_placeholders_limit(place, store):
    start(store, "shop", spec("shop:charge", limits={"account:*": KeyLimit(2)}))
    declared = "account:*: 2 at once (declared by charge)"
    assert place.ok("limit", "--key", "account:7", "--running", "9").splitlines() == ["account:7: 9 at once", declared]
    assert place.ok("limit", "--key", "account:7", "--reset").splitlines() == [declared]
    assert "'account:*'" in place.run("limit", "--key", "account:{id}", "--reset").err


def test_a_reset_says_when_it_changes_nothing(place, store):
    def reset(key):
        return place.run("limit", "--key", key, "--reset").err

    start(store, "shop", spec("shop:charge", limits={"stripe": KeyLimit(2)}))
    place.client.limit_key("stripe", running=5)
    assert "nothing to reset: key 'strpe' has no limit of its own (did you mean 'stripe'?)" in reset("strpe")
    assert "nothing to reset" not in reset("stripe")
    assert "nothing to reset: key 'stripe' has its code's limit" in reset("stripe")


def test_an_entry_is_named_without_its_expression(place, store):
    start(store, "shop", spec("shop:report", cron="0 3 * * *"), spec("shop:reports", cron=["@daily", "@hourly"]))
    for job_id in (place.ok("schedule", "run", "report").strip(), place.client.run_entry("report")):
        assert store.job(job_id).name == "report"
    for command in ("pause", "resume", "remove"):
        assert place.ok("schedule", command, "report").strip() == f"report@0_3_any_any_any: {command}d"
    assert "name one: reports@daily, reports@hourly" in place.run("schedule", "run", "reports").err
    assert "did you mean 'reports" in place.run("schedule", "run", "reprots").err


@pytest.mark.slow
def test_the_dashboard_shows_both_and_resets(place, store, tmp_path):
    start(store, "shop", spec("shop:charge", limits={"stripe": KeyLimit(20, 100, 60.0), "account:*": KeyLimit(2)}))
    place.client.limit_key("stripe", running=5)
    both = "5 at once (set by an operator; the code of charge has 20 at once, 100 in 60 s)"
    with board(place, "--role", "operate") as url, browsers(tmp_path) as new_browser:
        browser = new_browser()
        browser.open(f"{url.rstrip('/')}/work?key=stripe")
        browser.until("#keys", both)
        browser.click("#reset button")
        browser.until("#keys", "20 at once, 100 in 60 s (declared by charge)")
        browser.click("button", "Undo")
        browser.until("#keys", both)
        assert browser.complaints() == []
