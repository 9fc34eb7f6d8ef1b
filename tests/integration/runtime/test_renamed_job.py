"""A deploy renames a job with `aliases`, and real nodes run all that the old code has stored."""

from __future__ import annotations

import pytest
from clikit import Place
from kit import eventually

import callboard

APP = """
import callboard

def note(text):
    with open("log.txt", "a") as file:
        file.write(text + "\\n")

@callboard.job({aliases})
def {name}(what: str):
    if what == "sleeper":
        callboard.current_job().receive("go")
    note("{name} " + what)

@callboard.job
def parent():
    job = callboard.current_job()
    {name}.push("pushed between steps")
    job.receive("go")
    job.run("child", {name}.bind("child"))

@callboard.job
def begin():
    queue = callboard.connect()
    queue.push({name}.bind("sleeper"), id="sleeper")
    queue.push(parent.bind(), id="parent")
    queue.push({name}.bind("delayed"), id="delayed", delay=3600)
    flow = callboard.Workflow("w").add("go", callboard.event("go")).add("step", {name}.bind("step"), after=["go"])
    queue.push(flow, id="flow")
    queue.schedules.put("entry", {name}.bind("tick"), "0 0 29 2 *")
"""
WAIT_S = 60.0


@pytest.mark.slow
def test_a_renamed_job_runs_what_was_stored_under_its_old_name(tmp_path):
    place, log = Place(tmp_path), tmp_path / "log.txt"
    for module, name, aliases in ("old", "run_sync", ""), ("bare", "sync", ""), ("new", "sync", 'aliases=["run_sync"]'):
        (tmp_path / f"{module}.py").write_text(APP.format(name=name, aliases=aliases))
    with place.node(app="old"), callboard.connect(f"sqlite:///{tmp_path}/callboard.db") as queue:
        place.ok("push", "begin", "--id", "begin")
        queue.result("begin", timeout=WAIT_S)
        eventually(
            lambda: log.exists() and {queue.job(one).state for one in ("sleeper", "parent")} == {"delayed"},
            WAIT_S,
            "the old code's jobs sleep",
        )
    assert place.run("replay", "--all", "--check", "--app", "bare").code == 1
    assert place.run("replay", "--all", "--check", "--app", "new").code == 0
    place.ok("pause", "--name", "run_sync")
    with place.node(app="new"), callboard.connect(f"sqlite:///{tmp_path}/callboard.db") as queue:
        by_name = place.ok("push", "run_sync", "--arg", "what=by its old name").strip()
        eventually(lambda: "paused" in place.ok("why", by_name), WAIT_S, "the pause holds the new name")
        place.ok("resume", "--name", "sync")
        queue.reschedule("delayed", delay=0)
        place.ok("schedule", "run", "entry")
        for job_id in ("sleeper", "parent", "flow"):
            queue.send(job_id, "go")
        queue.results(["sleeper", "parent", "delayed", by_name], timeout=WAIT_S)
        eventually(lambda: len(log.read_text().splitlines()) >= 7, WAIT_S, "all have run")
        assert queue.job(by_name).name == "sync"
    ran = ["by its old name", "child", "delayed", "sleeper", "step", "tick"]
    assert sorted(log.read_text().splitlines()) == ["run_sync pushed between steps", *(f"sync {one}" for one in ran)]
