"""Lists of pauses and `scheduled_at` on a node, whose worker processes and store take part in both."""

import json
from datetime import datetime

import pytest
from clikit import Place

pytestmark = pytest.mark.slow

APP = """
import json, os
import callboard

def note():
    job = callboard.current_job()
    with open("runs", "a") as file:
        file.write(json.dumps([job.id, job.scheduled_at.isoformat()]) + "\\n")

@callboard.job(max_attempts=4, retry_after=[0.1, 0.2])
def listed():
    note()
    raise ConnectionError

@callboard.job(max_attempts=4, retry_after=[0.1, 0.2])
def crashing():
    os._exit(1)

@callboard.job(max_attempts=4)
async def plain():
    note()
    raise ConnectionError

@callboard.job(cron="@every 2s", max_attempts=2, retry_after=1.1)
def ticking():
    note()
    raise ConnectionError
"""


def test_pauses_and_first_due_times_on_a_node(tmp_path):
    place = Place(tmp_path)
    place.env["CALLBOARD_PAYLOAD_KEY"] = "k" * 32
    (tmp_path / "shop.py").write_text(APP)
    pushes = {
        "by_name": (("listed", "--in", "0.5"), [0.1, 0.2, 0.2]),
        "limited": (("listed", "--limit", "api"), [0.1, 0.2, 0.2]),
        "crashed": (("crashing",), [0.1, 0.2, 0.2]),
        "of_push": (("plain", "--retry-after", "300ms,0,0.2"), [0.3, 0, 0.2]),
        "of_node": (("plain",), [0.25, 0.15, 0.15]),
    }
    with place.node("--retry-after", "0.25,0.15") as node:
        for job_id, (args, _) in pushes.items():
            place.ok("push", *args, "--id", job_id)
        for job_id in pushes:
            node.wait_event("job.failed", job=job_id)
        tick = node.wait_event("job.failed", name="ticking")["job"]
    for job_id, (_, pauses_s) in pushes.items():
        retries = [event for event in node.events if (event["event"], event.get("job")) == ("job.retrying", job_id)]
        assert [event["retry_after_s"] for event in retries] == pauses_s, job_id
    times = {}
    for job_id, time in map(json.loads, (tmp_path / "runs").read_text().splitlines()):
        times.setdefault(job_id, []).append(datetime.fromisoformat(time))
    assert times[tick] == [datetime.fromisoformat(tick.rpartition(":")[2])] * 2
    for job_id, delay_ms in (("by_name", 500), ("of_push", 0), ("limited", 0)):
        pushed_ms = place.client.store.job(job_id).pushed_ms
        assert [round(time.timestamp() * 1000) - pushed_ms for time in times[job_id]] == [delay_ms] * 4, job_id
