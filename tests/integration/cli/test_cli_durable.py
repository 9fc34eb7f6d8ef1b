"""`callboard send`, and what `why`, `job` and `replay` say of jobs that sleep and wait."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest
from clikit import Place
from kit import eventually

APP = """
import callboard

@callboard.job
def days_fulfil():
    job = callboard.current_job()
    job.step("charge", int)
    return job.receive("payment")

@callboard.job
def days_large():
    return "x" * 100_000

@callboard.job
def days_replayed(does: str):
    job = callboard.current_job()
    if does == "sleep":
        job.sleep("a day", 86_400)
    if does == "receive":
        job.receive("approved")
    if does == "run":
        job.run("other", days_fulfil.bind())
    if does == "order":
        callboard.Client().limit_hours("default", "9-12")
    queue = callboard.driver()
    return [job.receive("early"), job.receive("late", timeout=0, default="none"), queue.send(job.job_id, "own", 3),
            queue.send(job.job_id, "own", 4), job.receive("own"), queue.send(days_fulfil.push(), "payment")]
"""
KEY = "a payload key of 32 characters!!"


@pytest.fixture
def place(tmp_path):
    (tmp_path / "weeks.py").write_text(APP)
    return Place(tmp_path)


def push(place, *args):
    return place.ok("push", *args, "--app", "weeks").strip()


def dump(place):
    with closing(sqlite3.connect(place.folder / "callboard.db")) as connection:
        return list(connection.iterdump())


@pytest.mark.slow
def test_an_event_is_sent_once_and_shown(place):
    place.env["CALLBOARD_PAYLOAD_KEY"] = KEY
    job_id = push(place, "days_fulfil")
    with place.node("--executor", "thread", app="weeks"):
        eventually(lambda: place.run("why", job_id, "--json").json["code"] == "event", 20, "it waits")
        assert place.ok("why", job_id).endswith(f"without a deadline; `callboard send {job_id} payment` sends it\n")
        assert place.ok("send", job_id, "paiment") == f"sent the event paiment to {job_id}\n"
        again = place.run("send", job_id, "paiment", "false")
        assert (again.code, "had its answer to paiment already" in again.out) == (4, True)
        shown = place.ok("job", job_id)
        for line in (
            "step   charge  done",
            "event  payment  awaited, without a deadline",
            "event  paiment  came, and is not awaited so far: true",
        ):
            assert line in shown
        assert "  due  " not in shown
        del place.env["CALLBOARD_PAYLOAD_KEY"]
        keyless = place.run("job", job_id, "--json").json
        assert (keyless["due_ms"], keyless["history"], keyless["why"]["code"]) == (None, [], "event")
        assert [("CALLBOARD_PAYLOAD_KEY" in sentence) for sentence in keyless["left_out"]] == [True, True]
        refused = place.run("send", job_id, "payment")
        place.env["CALLBOARD_PAYLOAD_KEY"] = KEY
        assert (refused.code, "could not read it" in refused.err) == (2, True)
        assert place.run("send", job_id, "payment", '{"amount": 5}', "--json").json["sent"] is True
        eventually(lambda: place.run("job", job_id, "--json").json["state"] == "completed", 20, "it goes on")
    last = place.run("job", job_id, "--json").json["history"][-1]
    assert (last["what"], last["name"], last["state"], last["value"]) == ("event", "payment", "came", {"amount": 5})
    assert "had not come" not in place.ok("job", job_id)
    late = place.run("send", job_id, "more")
    assert (late.code, "has completed" in late.err) == (1, True)


@pytest.mark.ci
def test_unsendable_event_is_reported(place):
    job_id = push(place, "days_fulfil")
    for args, code, message in (
        (("nobody", "x"), 1, "no job has the id 'nobody'"),
        ((job_id, "x", "yes"), 2, "valid JSON"),
        ((job_id, "x", "NaN"), 2, "valid JSON"),
        ((job_id, "x", "[" * 100_000), 2, "too deeply"),
        ((job_id, ""), 2, "1 to 200 characters"),
    ):
        done = place.run("send", *args)
        assert (done.code, message in done.err, done.out) == (code, True, ""), done


@pytest.mark.slow
def test_a_replay_writes_nothing_and_says_where_it_would_wait(place):
    ids = {
        does: push(place, "days_replayed", "--arg", f"does={does}")
        for does in ("sleep", "receive", "run", "order", "send")
    }
    place.ok("send", ids["send"], "early", '"kept"')
    before = dump(place)
    for does, message in (
        ("sleep", "it sleeps 'a day'"),
        ("receive", "it waits for the event 'approved'"),
        ("run", "it waits for its run 'other'"),
    ):
        done = place.run("replay", ids[does], "--app", "weeks", "--json")
        assert (done.code, done.json["completed"], done.json["waits"]) == (0, False, message), done
        assert done.err.endswith(f"the replay ends here, where {message}\n")
    assert "not pushed: days_fulfil" in done.err
    assert "changes nothing in the store" in place.run("replay", ids["order"], "--app", "weeks").err
    done = place.run("replay", ids["send"], "--app", "weeks", "--json")
    assert done.json["result"] == ["kept", "none", True, False, 3, True], done
    assert [event["name"] for event in done.json["sent"]] == ["own", "payment"]
    assert f"not sent: the event 'own' to {ids['send']}" in done.err
    assert "not written: that the event 'late'" in done.err
    assert dump(place) == before


@pytest.mark.slow
@pytest.mark.parametrize("in_files", [False, True])
def test_a_replay_leaves_a_large_result_as_it_is(place, in_files):
    def files():
        return {path: path.read_bytes() for path in (place.folder / "results").rglob("*") if path.is_file()}

    (place.folder / "results").mkdir()
    place.env["CALLBOARD_RESULTS"] = str(place.folder / "results") if in_files else ""
    job_id = push(place, "days_large")
    with place.node("--executor", "thread", app="weeks"):
        eventually(lambda: place.client.store.job(job_id).finished_ms, 20, "it ends")
    before = dump(place), files()
    assert bool(before[1]) is in_files
    assert len(place.run("replay", job_id, "--app", "weeks", "--json").json["result"]) == 100_000
    assert (dump(place), files()) == before
