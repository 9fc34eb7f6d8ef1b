"""For users who may see jobs but not their arguments, no page or search reveals job data."""

from __future__ import annotations

import re

import pytest
from asgikit import Http
from browser import board
from clikit import Place
from kit import eventually
from webkit import OURS, ask

import callboard.web
from callboard.core.errors import UnknownOption
from callboard.web.application import PAGES

CANARY = "ada-lovelace"
APP = """
import callboard, time, os

@callboard.job(queue="mail", max_attempts=1)
def invite(to, fails=False):
    print(f"invites {to}")
    if fails:
        raise ValueError(f"there is nobody, {to}")
    return {"invited": to}

@callboard.job(queue="mail")
def follow(to):
    callboard.current_job().progress(None, f"follows {to}")
    while not os.path.exists("over"):
        time.sleep(0.01)
"""
SEARCHES = (f"state:completed to:{CANARY}", f"state:failed {CANARY}", f"to:{CANARY[:3]}*", f"error:*{CANARY}*")


@pytest.fixture
def place(tmp_path):
    """Jobs that say what they were given, in each way there is; the ids of all."""
    (tmp_path / "invites.py").write_text(APP)
    place = Place(tmp_path)
    more = {"headers": {"x-user": CANARY}, "tags": ["spring"]}
    with place.node("--queue", "mail:2", app="invites"):
        queue = place.client.queue
        place.ids = {
            "completed": place.client.push_named("invite", {"to": CANARY}, **more),
            "failed": place.client.push_named("invite", {"to": CANARY, "fails": True}, unique=f"for {CANARY}", **more),
            "running": place.client.push_named("follow", {"to": CANARY}),
            "delayed": place.client.push_named("invite", {"to": CANARY}, delay=500, **more),
        }
        eventually(
            lambda: (
                queue.job(place.ids["running"]).progress
                and queue.jobs(state="failed")
                and queue.jobs(state="completed")
            ),
            20,
            "all are there",
        )
        yield place
        (tmp_path / "over").touch()


def pages(http, ids):
    """All that can be asked for, and what is answered."""
    asked = (
        [f"/{path}" for path in PAGES if path != "job"]
        + [f"/job?id={one}" for one in ids.values()]
        + [f"/jobs?q=state:{state}" for state in ids]
        + ["/jobs?q=tag:spring", "/jobs?q=invite", "/queue?name=mail"]
    )
    return {path: http.get(path).text for path in asked}


@pytest.mark.slow
def test_arguments_appear_nowhere_without_permission(place, monkeypatch):
    monkeypatch.setattr("callboard.web.nodes.LONG_S", 0.0)
    roles = {"eve": "read", "ada": "operate"}
    site = callboard.web.app(
        place.client.url,
        arguments="operate",
        login=lambda request: (request.headers["x-user"], roles[request.headers["x-user"]]),
    )
    seen = pages(Http(site, {"x-user": "ada"}), place.ids)
    assert sum(CANARY in text for text in seen.values()) >= 12, "who may see them does, and both share the reads"
    eve = Http(site, {"x-user": "eve"})
    for path, text in pages(eve, place.ids).items():
        assert CANARY not in text, path
        assert CANARY.upper() not in text.upper(), path
    assert "<b>invite</b>(hidden)" in eve.get("/jobs?q=state:completed").text
    assert "ValueError" in eve.get("/failures").text
    assert re.search(r"invites\.py:\d+, invite", eve.get(f"/job?id={place.ids['failed']}").text)
    assert "match" in eve.get("/jobs?q=tag:spring").text


@pytest.mark.slow
def test_search_reveals_no_hidden_data(place):
    for role, finds in (("read", False), ("operate", True)):
        http = Http(callboard.web.app(place.client.url, arguments="operate", login=lambda _, role=role: ("x", role)))
        for search in SEARCHES:
            found = http.get("/jobs", params={"q": search}).text
            assert ("No job matches" not in found) is finds, (role, search)


@pytest.mark.ci
def test_command_applies_only_to_jobs_that_the_user_can_find(place):
    http = Http(callboard.web.app(place.client.url, arguments="delete", login=lambda _: ("x", "operate")))
    fields = {"order": "cancel", "q": f"state:delayed to:{CANARY}", "jobs": "1"}
    assert "applies to none of these jobs" in http.post("/order", data=fields, headers=OURS).text
    assert place.client.store.job(place.ids["delayed"]).state.name == "DELAYED"
    failures = http.get("/failures").text
    cause = re.search(r'name="cause" value="([^"]*)"', failures)[1]
    again = place.client.push_named("invite", {"to": CANARY}, delay=600, unique=f"for {CANARY}")
    refused = http.post("/order", data={"order": "retry-one", "cause": cause}, headers=OURS)
    assert refused.status_code == 409
    assert "another job holds its unique key" in refused.text
    assert CANARY not in refused.text + failures
    place.client.cancel(again)


@pytest.mark.slow
def test_the_command_hides_them_by_role_too(place):
    for role, sees in (("read", False), ("operate", True)):
        with board(place, "--role", role, "--arguments", "operate") as url:
            assert (CANARY in ask(f"{url}jobs?q=state:completed")[2]) is sees
    assert place.run("web", "--arguments", "nobody").code == 2
    with pytest.raises(UnknownOption, match="there is no role 'nobody'"):
        callboard.web.app(place.client.url, login=lambda _: None, arguments="nobody")
