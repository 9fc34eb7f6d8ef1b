"""examples/platform on a real node: ordered webhooks, a dead endpoint, schedules and imports."""

from __future__ import annotations

import json
import runpy
import sys
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from examplekit import EXAMPLES, load_jobs, node_of
from fastapi.testclient import TestClient
from kit import eventually

pytestmark = pytest.mark.slow
WAIT_S = 60.0


class Endpoints(ThreadingHTTPServer):
    """The customers' servers. Each gives its `answers` in turn, and then takes the events."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.answers = defaultdict(list)
        self.events = defaultdict(list)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        answers = self.server.answers[customer := self.path[1:]]
        if (status := answers.pop(0) if answers else 200) == 200:
            self.server.events[customer].append(event)
        self.send_response(status)
        self.end_headers()


@pytest.fixture
def endpoints(monkeypatch):
    with Endpoints() as server:
        monkeypatch.setenv("WEBHOOK_URL", f"http://127.0.0.1:{server.server_port}")
        (thread := threading.Thread(target=server.serve_forever)).start()
        yield server
        server.shutdown()
        thread.join()


@pytest.fixture
def api(endpoints, tmp_path, monkeypatch):
    del endpoints  # the node needs their address
    with node_of("platform", tmp_path):
        monkeypatch.setenv("CALLBOARD_STORE", f"sqlite:///{tmp_path}/callboard.db")
        monkeypatch.setitem(sys.modules, "jobs", load_jobs("platform"))
        web = runpy.run_path(str(EXAMPLES / "platform" / "web.py"))
        with TestClient(web["app"]) as client, web["queue"]:
            yield client


def test_webhooks_keep_their_order_through_a_dead_endpoint(api, endpoints):
    endpoints.answers["acme"] = [200, 503, 200, 410, 410]
    events = [{"number": number} for number in range(5)]
    for customer in ("acme", "bolt"):
        for event in events:
            assert api.post(f"/{customer}/events/{event['number']}", json=event).status_code == 202
    assert api.post("/acme/events/0", json={}).status_code == 409

    def is_stopped():
        return api.get("/acme/endpoint").json() == {"stopped_at": "acme:2"}

    eventually(lambda: is_stopped() and endpoints.events["bolt"] == events, WAIT_S, "only acme's endpoint is stopped")
    log = api.get("/acme/deliveries").json()[::-1]
    assert [one["state"] for one in log] == ["completed", "completed", "failed", "waiting", "waiting"]
    assert [(one["outcome"], "503" in one["error"]) for one in log[1]["attempts"]] == [
        ("failed", True),
        ("completed", False),
    ]
    assert api.post("/bolt/endpoint/resume").status_code == 409

    assert api.post("/acme/endpoint/resume").status_code == 204
    eventually(lambda: not endpoints.answers["acme"] and is_stopped(), WAIT_S, "it is still dead")
    assert endpoints.events["acme"] == events[:2]
    api.post("/acme/endpoint/resume")
    eventually(lambda: endpoints.events["acme"] == events, WAIT_S, "all events have arrived in order")

    endpoints.answers["acme"] = [410]
    for number in (5, 6):
        api.post(f"/acme/events/{number}", json={"number": number})
    eventually(lambda: api.post("/acme/endpoint/resume?skip=true").status_code == 204, WAIT_S, "one is skipped")
    eventually(lambda: endpoints.events["acme"][5:] == [{"number": 6}], WAIT_S, "the next has arrived")


def test_each_customer_has_their_own_schedule(api, endpoints):
    assert api.put("/acme/schedule", json={"cron": "@every 1s"}).status_code == 204
    assert api.put("/bolt/schedule", json={"cron": "0 6 29 2 *", "timezone": "Europe/Berlin"}).status_code == 204
    assert api.put("/bolt/schedule", json={"cron": "at noon"}).status_code == 422
    eventually(lambda: endpoints.events["acme"], WAIT_S, "a sync has run")
    assert api.get("/acme/schedule").json()["last_job"]
    api.delete("/acme/schedule")
    assert (api.get("/acme/schedule").status_code, api.get("/bolt/schedule").json()["last_job"]) == (404, None)


def test_an_import_shows_its_progress_and_errors_to_its_customer_alone(api, tmp_path):
    rows = [f"{number}@example.org" for number in range(450)]
    good, bad = (api.post("/acme/imports", json=one).json()["id"] for one in (rows, ["nobody"]))

    def shown(import_id):
        return api.get(f"/acme/imports/{import_id}").json()

    eventually(lambda: (shown(good)["state"], shown(bad)["state"]) == ("completed", "failed"), WAIT_S, "both ended")
    assert (shown(good)["progress"][0], shown(bad)["errors"]) == (1.0, ["not an address: 'nobody'"])
    assert {row for path in tmp_path.glob("contacts/acme/*") for row in path.read_text().split()} == set(rows)
    assert api.get(f"/bolt/imports/{good}").status_code == 404
