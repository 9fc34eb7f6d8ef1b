"""Debounced jobs, keys of arguments and workflows by cron, with a real node and the commands."""

from __future__ import annotations

import pytest
from clikit import Place
from kit import eventually

APP = """
import callboard

@callboard.job(unique=callboard.Unique("index:{page}", debounce=3_600), limit="site:{site}")
def index(page: str, text: str, site: str = "main") -> str:
    return text

@callboard.job
def word(text: str) -> str:
    return text

flow = callboard.Workflow("night").add("one", word.bind("good night"))
flow.add("two", word.bind(text=callboard.result("one")))
with callboard.Scheduler(callboard.connect()) as scheduler:
    scheduler.add(flow, "@every 1s", name="night", unique="night")
"""


@pytest.mark.ci
def test_a_node_runs_the_last_push_and_the_workflow_of_a_tick(tmp_path):
    place = Place(tmp_path)
    (tmp_path / "pages.py").write_text(APP)

    def push(page: str, text: str, *flags: str) -> str:
        return place.ok("push", "index", "--arg", f"page={page}", "--arg", f"text={text}", *flags).strip()

    with place.node(app="pages") as node, place.client as client:
        fired = node.wait_event("scheduler.fired", schedule="night")["job"]
        assert client.queue.result(fired, timeout=30) == "good night"
        assert [row["job"] for row in place.run("schedule", "list", "--json").json] == ["night"]
        assert place.ok("schedule", "remove", "night")  # from here on no tick has the leader look

        job_id, other = push("a", "first"), push("b", "never")
        assert "debounced" in place.ok("why", job_id)
        assert "first" in place.ok("job", job_id)
        place.ok("cancel", other)
        assert client.queue.job(other).state == "cancelled"

        assert push("a", "last", "--unique", "index:a", "--debounce", "0.1") == job_id
        eventually(lambda: client.queue.job(job_id).state == "completed", 30, "the debounced job has run")
        assert client.queue.result(job_id, timeout=0) == "last"
