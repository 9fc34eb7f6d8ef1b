"""`@callboard.on_alert` on real nodes."""

from __future__ import annotations

import json

import pytest
import servers
from clikit import Place
from kit import eventually

pytestmark = pytest.mark.slow

WAIT_S = 100.0
APP = """
import json, os, time
import callboard

queue = callboard.connect()
queue.stats()  # the import needs the store

@callboard.job(max_attempts=1)
def mail():
    raise ConnectionError("the token is hunter2")

@callboard.on_child_start
def connect():
    while os.path.exists("hangs"):
        time.sleep(0.1)

@callboard.on_alert
def broken(alert):
    if alert.kind == "failing":
        time.sleep(3600)
    raise ValueError("no webhook")

@callboard.on_alert
async def tell(alert: callboard.Alert):
    with open("alerts", "a") as file:
        print(json.dumps([alert.kind, alert.queue, alert.name, alert.resolved, alert.message]), file=file)
"""


@pytest.fixture
def place(tmp_path):
    (tmp_path / "alerting.py").write_text(APP)
    (tmp_path / "alerts").touch()
    place = Place(tmp_path)
    place.env["CALLBOARD_STORE"] = f"sqlite:///{tmp_path}/callboard.db"
    return place


def told(place, number):
    def lines():
        found = (place.folder / "alerts").read_text().splitlines()
        return found if len(found) >= number else None

    return [json.loads(line) for line in eventually(lines, WAIT_S, f"{number} alerts")]


def test_failing_jobs_are_told_though_another_hook_hangs(place):
    with place.node("--lease-ttl", "10", "--session-ttl", "20", app="alerting") as node:
        for _ in range(5):
            place.ok("push", "mail", "--app", "alerting")
        text = "mail keeps failing: 5 of 5 recent runs failed with ConnectionError"
        assert told(place, 1) == [["failing", "default", "mail", False, text]]
        assert node.wait_event("node.alert_hook_failed")["error"] == "alerting.broken has not returned within 10 s"


def test_hook_is_called_while_no_worker_process_starts(place):
    (place.folder / "hangs").touch()
    place.ok("push", "mail", "--app", "alerting")
    with place.node("--lease-ttl", "10", "--session-ttl", "20", app="alerting") as node:
        ((kind, queue, _, resolved, message),) = told(place, 1)
        (place.folder / "hangs").unlink()
        assert (kind, queue, resolved) == ("unready", "default", False)
        assert "pool default has 0 of 2 slots ready" in message
        assert node.wait_event("node.alert_hook_failed")["error"] == "alerting.broken raised ValueError: no webhook"


@pytest.mark.timeout(300)
def test_hook_is_called_while_the_store_is_down_and_when_it_is_back(place):
    with servers.redis() as server:
        place.env["CALLBOARD_STORE"] = server.url
        (place.folder / "alerting.py").write_text(f"{APP}\nprint('imported')\n")
        with place.node("--lease-ttl", "5", "--session-ttl", "10", app="alerting") as node:
            node.wait_event("node.alert_output", WAIT_S, line="imported")
            server.stop()
            told(place, 1)
            server.start()
            alerts = told(place, 2)
        assert [(kind, resolved) for kind, _, _, resolved, _ in alerts] == [
            ("unavailable", False),
            ("unavailable", True),
        ]
        assert alerts[1][-1] == f"Resolved: {alerts[0][-1]}"
