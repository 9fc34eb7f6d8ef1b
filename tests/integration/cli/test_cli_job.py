"""`callboard why` and `callboard job`: each cause is made for real, and said in a sentence with its remedy."""

from __future__ import annotations

import json

import pytest
from clikit import Place
from kit import eventually


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


def why(place, job_id):
    """The code and the sentence."""
    found = place.run("why", job_id, "--json").json
    assert place.ok("why", job_id).startswith(f"{found['state']}: ")
    return found["code"], found["sentence"]


@pytest.mark.slow
def test_a_job_that_no_node_can_run_says_what_to_start(place):
    job_id = place.push("send_email", "--arg", "to=x")
    code, sentence = why(place, job_id)
    assert code == "no_node"
    assert "callboard node --app" in sentence
    with place.node("--node-id", "n1", "--queue", "default:1") as node:
        node.wait_event("dispatcher.term_begun")
        code, sentence = why(place, job_id)
        assert code == "queue_not_served"
        assert "--queue emails" in sentence


@pytest.mark.slow
def test_job_shows_what_blocks_it_on_a_running_node(place):
    with place.node("--node-id", "n1", "--queue", "default:1", "--queue", "emails:1") as node:
        node.wait_event("dispatcher.term_begun")
        place.ok("pause", "emails")
        paused = place.push("send_email", "--arg", "to=x")
        assert why(place, paused)[0] == "paused"
        assert "callboard resume emails" in why(place, paused)[1]
        first = place.push("wait_for", "--arg", "path=go")
        eventually((place.folder / "go.started").exists, 20.0, "the job runs")
        second = place.push("wait_for", "--arg", "path=go")
        code = eventually(lambda: why(place, second)[0] in {"no_room", "taken", "assigned"}, 10.0, "the slot is taken")
        assert code
        later = place.push("wait_for", "--arg", "path=go", "--in", "3600")
        assert why(place, later) == ("delayed", "it was pushed with a delay, and is due in 60 min")
        (place.folder / "go").touch()
        place.until("both are done", lambda s: sum(q["completed"] for q in s["queues"]) == 2)
        assert why(place, first)[0] == "completed"


@pytest.mark.slow
def test_a_cluster_that_the_store_does_not_obey_is_named(place):
    with place.node("--node-id", "n1", "--queue", "emails:1") as node:
        node.wait_event("dispatcher.term_begun")
    with place.node("--node-id", "n2", "--queue", "emails:1", "--cluster", "sqlite:///other.db") as node:
        node.wait_event("elector.stepped_down")
        code, sentence = why(place, place.push("send_email", "--arg", "to=x"))
        assert code == "no_leader"
        assert "n2 was elected, and stepped down at" in sentence
        assert "callboard cluster adopt" in sentence


@pytest.mark.slow
def test_job_shows_its_history_error_and_arguments(place):
    with place.node("--node-id", "n1") as node:
        node.wait_event("dispatcher.term_begun")
        job_id = place.push("boom", "--arg", "text=so what")
        place.until("it failed", lambda s: sum(q["failed"] for q in s["queues"]) == 1)
        text = place.ok("job", job_id)
        assert "argument  text = 'so what'" in text
        assert "state     failed" in text
        assert "ValueError: so what" in text
        assert "pushed" in text.splitlines()[text.splitlines().index("") + 1]
        assert "Traceback" not in text
        assert "token" not in text
        assert "on n1  token 1." in place.ok("job", job_id, "--tokens")
        assert "raise ValueError(text)" in place.ok("job", job_id, "--traceback")
        shown = place.run("job", job_id, "--json").json
        assert shown["timeline"][0]["what"] == "pushed"
        assert [moment["what"] for moment in shown["timeline"]][-2:] == ["fail", "failed"]
        assert [moment["error"]["kind"] for moment in shown["timeline"] if moment["error"]] == ["ValueError"]
        assert shown["timeline"][-1]["token"] == shown["token"] is not None
        assert shown["why"]["code"] == "failed"
        assert "\nwaited    " in text
        assert (
            [one["waited_ms"] for one in shown["waits"]]
            == [one["started_ms"] - shown["pushed_ms"] for one in shown["waits"][:1]]
            != []
        )


def test_a_rescheduled_job_shows_its_new_time(place):
    job_id = place.push("wait_for", "--arg", "path=go")
    place.ok("reschedule", job_id, "--in", "7h")
    assert why(place, job_id)[1].endswith("is due in 7 h")
    assert "attempts  0 (limit: the node's --max-attempts)" in place.ok("job", job_id)


def test_an_unknown_id_is_one_line(place):
    place.push("send_email", "--arg", "to=x")
    for command in ("why", "job"):
        done = place.run(command, "nosuch")
        assert (done.code, done.out, len(done.err.splitlines())) == (1, "", 1)
        assert "no job has the id 'nosuch'" in done.err


@pytest.mark.slow
def test_no_command_prints_control_characters(place):
    """Whatever an app's errors and arguments hold: on a terminal it would be obeyed, in JSON some readers end lines."""
    message = "a \x1b[31m \x9b31m \x85 \u2028 \u202e \x7f"
    with place.node("--node-id", "n1", "--queue", "default:1"):
        job_id = place.push("boom", "--arg", f"text={message}", "--tag", "x", "--unique", "k")
        place.until("it failed", lambda s: s["jobs"]["failed_jobs"] == 1)
        for command in (
            ["job", job_id],
            ["why", job_id],
            ["failed", "list"],
            ["failed", "show", job_id],
            ["status"],
            ["events"],
            ["schedule", "list"],
            ["doctor"],
        ):
            for more in ([], ["--json"]):
                shown = place.run(*command, *more)
                assert [c for c in shown.out + shown.err if not (c.isprintable() or c == "\n")] == [], command
                assert not more or [json.loads(line) for line in shown.out.splitlines()], command
        assert place.run("failed", "show", job_id, "--json").json["error"] == message


@pytest.mark.slow
def test_job_shows_published_values_and_a_replacing_key(place):
    (place.folder / "carts.py").write_text(
        "import callboard\n@callboard.job\ndef cart():\n    job = callboard.current_job()\n"
        "    job.publish('items', ['tea'])\n    job.receive('checkout')\n"
    )
    push = ("push", "cart", "--unique", "cart:7", "--replace", "--id")
    with place.node(app="carts"):
        place.ok(*push, "old")
        assert place.client.queue.query("old", "items", 60) == ["tea"]
        place.ok(*push, "new")
        assert place.client.queue.results(["old"], 60, return_exceptions=True)[0].kind == "Replaced"
    text = place.ok("job", "old")
    assert all(one in text for one in ('value     items = ["tea"]', "unique    cart:7", "job new has replaced it"))
    assert place.run("job", "old", "--json").json["values"] == {"items": ["tea"]}
