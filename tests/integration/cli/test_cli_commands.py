"""The commands of operators on a running node: each does what it says, and says what it did."""

from __future__ import annotations

import json
import signal
import time
from dataclasses import replace
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from clikit import Place, queue_of
from kit import eventually, fire_tick

import callboard
from callboard.client import Client
from callboard.core.body import read_body
from callboard.core.records import NewJob, ScheduleRow, TermClaim
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.stored_cron import put_schedule
from callboard.core.storage.unique_keys import bare_key


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


@pytest.fixture
def node(place):
    """A node n1 that serves emails (2 slots) and default (3)."""
    with place.node("--node-id", "n1", "--queue", "emails:2", "--queue", "default:3") as running:
        running.wait_event("dispatcher.term_begun")
        yield running


@pytest.mark.slow
def test_status_shows_nodes_queues_and_what_runs(place, node):
    job_id = place.push("wait_for", "--arg", "path=go")
    eventually((place.folder / "go.started").exists, 20.0, "the job runs")
    text = place.ok("status")
    first, _, *rest = text.splitlines()
    assert first.startswith("sqlite:///callboard.db  healthy  leader n1, epoch 1  1 node, 5 slots")
    assert any(line.startswith("n1 ") and "leads" in line and "emails:2" in line for line in rest)
    assert any(line.startswith(job_id) and "wait_for" in line and "n1" in line for line in rest)
    shown = json.loads(place.ok("status", "--json"))
    (running,) = shown["running"]
    assert (running["id"], running["queue"], running["node"]) == (job_id, "default", "n1")
    assert running["pid"] != node.process.pid
    assert 0 <= running["seconds"] < 60
    assert shown["nodes"][0]["restarts"]["worker:emails"] == 0
    assert queue_of(shown, "default")["running"] == 1
    (place.folder / "go").touch()


@pytest.mark.slow
def test_a_waiting_queue_that_no_node_serves_is_a_warning(place, node):
    del node
    place.push("send_email", "--arg", "to=x")
    assert "no node serves" not in place.ok("status")
    place.push("send_email", "--arg", "to=x", "--queue", "reports", "--in", "600")
    head, _, rest = place.ok("status").partition("\n")
    assert head.startswith("sqlite:///callboard.db  warning  leader n1")
    warning = "warning: 1 job waits in reports: no node serves this queue: start one with --queue reports"
    assert " ".join(rest.split()).startswith(warning)  # it is wrapped
    shown = place.run("status", "--json").json
    assert (shown["health"], shown["unserved"]) == ("warning", {"reports": 1})


@pytest.mark.slow
def test_starting_node_reports_unserved_queues_with_jobs(place):
    place.push("send_email", "--arg", "to=x")
    place.push("boom", "--in", "600")
    with place.node("--queue", "default:1") as node:
        assert node.wait_event("node.unserved")["queue"] == "emails"
        with place.node("--queue", "emails:1") as other:
            pass
    assert not [event for event in other.events if event["event"] == "node.unserved"]


@pytest.mark.slow
def test_the_log_says_how_long_a_job_took(place):
    with place.node("--queue", "default:1", "--log-level", "debug") as node:
        began_s = time.monotonic()
        job_id = place.push("wait_for", "--arg", "path=go")
        eventually((place.folder / "go.started").exists, 20.0, "the job runs")
        runs_s = time.monotonic()
        assert json.loads(place.ok("status", "--json"))["running"][0]["id"] == job_id
        least_s = time.monotonic() - runs_s
        (place.folder / "go").touch()
        done = node.wait_event("job.completed", job=job_id)
    assert least_s <= done["duration_s"] <= time.monotonic() - began_s


@pytest.mark.slow
def test_scale_override_is_shown_and_can_be_removed(place):
    with place.node("--node-id", "n1", "--queue", "emails:5") as node:
        assert not [event for event in node.events if event["event"] == "node.scaled"]
        place.ok("scale", "emails", "2")
        place.ok("scale", "emails", "3", "--node-id", "n1")
    with place.node("--node-id", "n1", "--queue", "emails:20") as node:
        event = node.wait_event("node.scaled")
        assert (event["level"], event["queue"], event["slots"], event["configured"]) == ("warning", "emails", 3, 20)
        node.wait_event("worker.scaled", slots=3)
        assert queue_of(place.status(), "emails")["ordered"] == {"*": 2, "n1": 3}
        assert "scaled to 2, scaled to 3 on n1" in " ".join(place.ok("status").split())
        assert place.ok("scale", "emails", "--off", "--node", "n1") == "emails: as configured on n1\n"
        node.wait_event("worker.scaled", slots=2)
        assert place.run("scale", "emails", "--off", "--json").json == {"queue": "emails", "slots": {"*": None}}
        node.wait_event("worker.scaled", slots=20)
        assert queue_of(place.status(), "emails")["ordered"] == {}


@pytest.mark.slow
def test_scale_changes_a_running_pool_and_late_nodes_follow(place, node):
    assert place.ok("scale", "emails", "7") == "emails: 7 slots on every node\n"
    assert node.wait_event("worker.scaled", pool="emails")["slots"] == 7
    assert place.run("scale", "emails", "4", "--node", "n1", "--json").json == {"queue": "emails", "slots": {"n1": 4}}
    node.wait_event("worker.scaled", pool="emails", slots=4)
    with place.node("--node-id", "n2", "--queue", "emails:1") as late:
        assert late.wait_event("worker.scaled", pool="emails")["slots"] == 7
        place.until("n2 told its slots", lambda s: queue_of(s, "emails")["slots"] == 11)
        assert place.run("scale", "emails", "5", "--total", "--json").json["slots"] == {"n1": 3, "n2": 2}
        place.until("each has its share", lambda s: [n["pools"][-1]["slots"] for n in s["nodes"]] == [3, 2])
        place.ok("scale", "emails", "6")  # for all: replaces what was said of single ones
        place.until("both follow", lambda s: queue_of(s, "emails")["slots"] == 12)


@pytest.mark.slow
def test_commands_that_no_node_follows_are_accepted_with_a_warning(place, node):
    del node
    done = place.run("scale", "emials", "3")
    assert done.code == 0
    assert "no live node serves queue 'emials' (did you mean 'emails'?); the command waits" in done.err
    for order in (["pause", "emials"], ["resume", "emials"], ["limit", "emials", "--max-depth", "9"]):
        assert "no live node serves queue 'emials' (did you mean 'emails'?)" in place.run(*order).err
    assert place.run("limit", "emials").err == ""
    assert "no live node is named 'n9'" in place.run("scale", "emails", "3", "--node", "n9").err
    assert "no live node is named 'n2'; the command applies" in place.run("drain", "n2").err
    done = place.run("scale", "nowhere", "3", "--total")
    assert (done.code, done.out) == (1, "")
    assert "nobody to divide 3 slots among" in done.err


@pytest.mark.slow
def test_pause_and_resume(place, node):
    del node
    assert place.ok("pause", "emails") == "emails: paused\n"
    place.ok("push", "send_email", "--arg", "to=x")
    assert "paused" in place.ok("status")
    assert place.status()["paused"] == ["emails"]
    assert queue_of(place.status(), "emails")["ready"] == 1
    assert place.run("resume", "emails", "--json").json == {"queue": "emails", "paused": False}
    place.until("it ran", lambda s: queue_of(s, "emails")["completed"] == 1)


@pytest.mark.slow
def test_cancel_a_job_that_waits_one_that_runs_and_one_that_ended(place, node):
    waiting = place.push("send_email", "--arg", "to=x", "--in", "3600")
    running = place.push("wait_for", "--arg", "path=never")
    eventually((place.folder / "never.started").exists, 20.0, "the job runs")
    done = place.run("cancel", waiting, running, "--json")
    assert (done.code, done.json) == (0, {waiting: "cancelled", running: "requested"})
    node.wait_event("worker.cancelling", job=running)
    place.until("both are cancelled", lambda s: sum(q["cancelled"] for q in s["queues"]) == 2)
    late = place.run("cancel", waiting)
    assert (late.code, late.out) == (1, f"{waiting}: too late, it had ended\n")
    unknown = place.run("cancel", "nosuch")
    assert unknown.code == 1
    assert len(unknown.err.splitlines()) == 1


@pytest.mark.slow
def test_purge_forgets_what_waits_and_its_ids_make_new_jobs(place, node):
    del node
    for number in range(3):
        place.push("send_email", "--arg", "to=x", "--in", "3600", "--id", f"job{number}")
    assert place.ok("purge", "emails") == "emails: 3 jobs forgotten\n"
    assert place.push("send_email", "--arg", "to=x", "--id", "job0") == "job0"
    place.until("it ran", lambda s: queue_of(s, "emails")["completed"] == 1)
    assert place.run("purge", "emails", "--json").json == {"queue": "emails", "purged": 0}


@pytest.mark.slow
def test_drain_gives_a_node_nothing_new_until_it_is_off(place, node):
    del node
    assert place.ok("drain", "n1") == "n1: draining\n"
    place.until("it is seen", lambda s: s["nodes"][0]["draining"])
    place.ok("push", "send_email", "--arg", "to=x")
    assert "draining" in place.ok("status")
    assert queue_of(place.status(), "emails")["ready"] == 1
    assert place.ok("drain", "n1", "--off") == "n1: gets jobs again\n"
    place.until("it ran", lambda s: queue_of(s, "emails")["completed"] == 1)


@pytest.mark.slow
def test_push_options_reach_the_job_and_a_unique_key_gives_its_holder(place, node):
    del node
    first = place.ok(
        "push",
        "send_email",
        "--arg",
        "to=x",
        "--in",
        "3600",
        "--unique",
        "once",
        "--priority",
        "-7",
        "--max-attempts",
        "9",
        "--timeout",
        "12.5",
        "--queue",
        "slow",
        "--header",
        "trace=abc",
    ).strip()
    assert place.run("push", "send_email", "--arg", "to=x", "--unique", "once", "--json").json == {"id": first}
    row = place.client.store.job(first)
    assert (row.queue, row.priority, row.max_attempts, row.name) == ("slow", -7, 9, "send_email")
    assert 3500_000 < row.due_ms - row.pushed_ms < 3700_000
    second = place.ok("push", "send_email", "--arg", "to=x", "--in", "9").strip()
    by_node = place.client.store.job(second)
    third = place.push("send_email", "--arg", "to=x", "--in", "9")
    by_app = place.client.store.job(third)
    assert by_node.body == by_app.body
    for row in (by_node, by_app):  # the class's own settings, whoever checked the name
        assert (row.queue, row.priority, row.max_attempts) == ("emails", 5, 1)


@pytest.mark.ci
def test_push_warns_of_what_may_happen_to_the_job(place, node):
    del node
    far = ("--in", "3600", "--arg", "to=x")
    row = place.client.store.job(
        place.push(
            "send_email",
            *far,
            "--at-most-once",
            "--expires",
            "7200",
            "--tag",
            "a",
            "--tag",
            "b",
            "--unique",
            "u",
            "--unique-for",
            "60",
        )
    )
    assert (row.at_most_once, row.max_attempts, row.expires_ms - row.pushed_ms) == (True, 1, 7200_000)
    assert (bare_key(row.unique), read_body(row.body).options["tags"]) == ("u", ("a", "b"))
    row = place.client.store.job(place.push("send_email", *far, "--unique", "v", "--unique-until-started"))
    assert (row.at_most_once, row.expires_ms, bare_key(row.unique)) == (False, None, "v")


@pytest.mark.slow
def test_a_push_says_at_what_time_its_job_is_due(place, node):
    del node
    when = datetime.now(ZoneInfo("Asia/Tokyo")).replace(microsecond=0) + timedelta(hours=1)
    for text in (when.isoformat(), f" {when.isoformat(' ')}"):
        row = place.client.store.job(place.push("send_email", "--arg", "to=x", "--eta", text))
        assert abs(row.due_ms - when.timestamp() * 1000) < 2_000
    done = place.run("push", "send_email", "--arg", "to=x", "--eta", "2026-07-01T08:00")
    assert (done.code, "no time zone; for this machine's, write 2026-07-01T08:00" in done.err) == (2, True)
    done = place.run("push", "send_email", "--arg", "to=x", "--eta", "tomorrow")
    assert (done.code, "write it like 2026-07-01T08:00+02:00" in done.err) == (2, True)


@pytest.mark.slow
def test_a_push_without_an_app_is_checked_by_the_nodes(place, node):
    del node
    for args, message in (
        (("send_emial", "--arg", "to=x"), "(did you mean 'send_email'?) on the 1 node(s)"),
        (("send_email", "--arg", "too=x"), "no argument 'too' (did you mean 'to'?)"),
        (("send_email",), "needs to; it takes to, n"),
    ):
        done = place.run("push", *args)
        assert (done.code, len(done.err.splitlines())) == (2, 1)
        assert message in done.err


@pytest.mark.slow
def test_the_failed_list_is_paged_shown_retried_and_forgotten(place, node):
    del node
    ids = [place.push("boom", "--arg", f"text=no {n}") for n in range(3)]
    place.until("all failed", lambda s: queue_of(s, "default")["failed"] == 3)
    rows = place.run("failed", "list", "--json").json
    assert [row["id"] for row in rows] == ids[::-1]
    assert {(row["error_kind"], row["attempts"], row["queue"]) for row in rows} == {("ValueError", 1, "default")}
    page = place.run("failed", "list", "--limit", "2")
    assert f"more: callboard failed list --before {ids[1]}" in page.err
    assert ids[0] in place.ok("failed", "list", "--limit", "2", "--before", ids[1])
    assert place.run("failed", "list", "--queue", "emails").out == ""
    page = place.run("failed", "list", "--queue", "default", "--limit", "2")
    assert f"more: callboard failed list --queue default --before {ids[1]}" in page.err
    text = place.ok("failed", "show", ids[0])
    for part in (
        "error     ValueError: no 0",
        "argument  text = 'no 0'",
        "Traceback (most recent call last)",
        "raise ValueError(text)",
    ):
        assert part in text
    shown = place.run("failed", "show", ids[0], "--json").json
    assert shown["arguments"] == {"text": "no 0"}
    assert place.ok("failed", "retry", ids[0]) == f"{ids[0]}: ready again\n"
    place.until("it failed again", lambda s: queue_of(s, "default")["failed"] == 3)
    assert place.ok("failed", "forget", ids[1]) == "1 job forgotten\n"
    for command in ("show", "retry", "forget"):
        done = place.run("failed", command, ids[1])
        assert (done.code, len(done.err.splitlines())) == (1, 1)
        assert "it is forgotten" in done.err or "no job has the id" in done.err
    assert place.ok("failed", "flush", "--queue", "default") == "2 jobs forgotten\n"
    assert queue_of(place.status(), "default")["failed"] == 0


@pytest.mark.slow
def test_schedules_are_listed_with_their_next_tick(place, node):
    del node
    job = NewJob("template", "nightly", "reports", b"\x81\xa1a\x80")
    put_schedule(place.client.store, ScheduleRow("night", "0 3 * * *", "Europe/Berlin", "skip", 60.0, job, 1))
    (row,) = place.run("schedule", "list", "--json").json
    assert (row["name"], row["cron"], row["timezone"], row["job"]) == ("night", "0 3 * * *", "Europe/Berlin", "nightly")
    assert row["next"].endswith(("01:00:00Z", "02:00:00Z"))
    assert "night " in place.ok("schedule", "list")


def test_last_is_when_an_entry_fired_and_nothing_else(place):
    store = place.client.store
    job = NewJob("template", "nightly", "reports", b"\x81\xa1a\x80")
    for name in ("fired", "passed", "new"):
        put_schedule(store, ScheduleRow(name, "0 3 * * *", "UTC", "skip", 60.0, job, 1))
    epoch = store.begin_term(TermClaim("test", "test", 1, "test"))
    assert fire_tick(store, epoch, "fired", 1, 1_800_000_000_000, [replace(job, id="tick")])
    assert fire_tick(store, epoch, "fired", 1_800_000_000_000, 1_800_086_400_000, [])
    assert fire_tick(store, epoch, "passed", 1, 1_800_000_000_000, [])
    head, *rows = place.ok("schedule", "list", COLUMNS="150").splitlines()
    at = head.index("LAST")
    assert {row.split()[0]: row[at:].split()[0] for row in rows} == {
        "fired": "2027-01-15T08:00:00Z",
        "new": "-",
        "passed": "-",
    }
    assert [row["fired"] is None for row in place.run("schedule", "list", "--json").json] == [False, True, True]


def test_schedules_are_paused_and_resumed_by_name(place):
    job = NewJob("r", "report", "default", b"\x80")
    for name in ("night", "noon"):
        put_schedule(place.client.store, ScheduleRow(name, "0 3 * * *", "UTC", "skip", 60.0, job, 1))
    done = place.run("schedule", "pause", "night", "nooon")
    assert (done.code, "did you mean 'noon'" in done.err) == (1, True)
    assert place.ok("schedule", "pause", "night") == "night: paused\n"
    night, noon = place.run("schedule", "list", "--json").json
    assert (night["paused"], night["next"], night["last"]) == (True, "never: it is paused", "1970-01-01T00:00:00Z")
    assert (noon["paused"], noon["next"].endswith("03:00:00Z")) == (False, True)
    assert "never: it is paused" in place.ok("schedule", "list")
    (entry, _) = callboard.Scheduler(place.client.queue).list()
    assert (entry.paused, entry.next_tick) == (True, None)
    assert place.run("schedule", "resume", "night", "noon", "--json").json == {"resumed": ["night", "noon"]}
    assert not any(row["paused"] for row in place.run("schedule", "list", "--json").json)


@pytest.mark.slow
@pytest.mark.usefixtures("node")
def test_schedules_are_removed_by_name(place):
    job = NewJob("r", "report", "default", b"\x80")
    for name in ("night", "noon"):
        put_schedule(place.client.store, ScheduleRow(name, "0 3 * * *", "UTC", "skip", 60.0, job, 0))
    wrong = place.run("schedule", "remove", "noon", "nigth")
    assert (wrong.code, "did you mean 'night'" in wrong.err) == (1, True)
    assert len(read_schedules(place.client.store)) == 2, "none goes when one is misspelt"
    assert place.ok("schedule", "remove", "night") == "night: removed\n"
    assert place.run("schedule", "remove", "noon", "--json").json == {"removed": ["noon"]}
    assert read_schedules(place.client.store) == ()


@pytest.mark.slow
def test_commands_without_a_node_are_stored_for_the_next_one(place):
    place.push("send_email", "--arg", "to=x")
    place.ok("pause", "emails")
    place.ok("scale", "emails", "9")
    with place.node("--queue", "emails:1") as node:
        assert node.wait_event("worker.scaled", pool="emails")["slots"] == 9
        assert queue_of(place.status(), "emails")["ready"] == 1
        place.ok("resume", "emails")
        place.until("it ran", lambda s: queue_of(s, "emails")["completed"] == 1)
    done = place.run("events")
    assert done.code == 3
    assert "no node of sqlite:///callboard.db runs;" in done.err


@pytest.mark.slow
def test_stalled_node_is_shown_and_blocks_no_command(place, node):
    assert "does not answer" not in place.ok("status")
    place.stand_still(node)
    try:
        assert not place.client.status().nodes[0].reachable
        assert "leads, does not answer" in place.ok("status")
        place.client.pause("emails")
        assert place.client.status().paused == ("emails",)
        eventually(lambda: place.client.status().health == "warning", 30, "its term has run out, and nobody leads")
    finally:
        node.signal(signal.SIGCONT)


@pytest.mark.slow
def test_doctor_checks_everything_and_says_what_holds(place, node):
    del node
    done = place.run("doctor", "--app", "shop", "--json", CALLBOARD_THEME="x")
    assert done.code == 0, done
    found = {(check["subject"], check["result"]) for check in done.json}
    assert {
        ("versions", "ok"),
        ("sockets", "ok"),
        ("store", "ok"),
        ("cluster", "ok"),
        ("nodes", "ok"),
        ("app", "ok"),
        ("settings", "note"),
    } <= found
    text = place.ok("doctor")
    assert "a round trip takes" in text
    assert "n1 answers at" in text
    assert "durable: " in text
    assert "'CALLBOARD_STOER' (did you mean CALLBOARD_STORE " in place.run("doctor", CALLBOARD_STOER="x").err


@pytest.mark.ci
def test_doctor_without_a_store_makes_none_and_with_a_broken_one_fails(place):
    assert "is not there yet" in place.ok("doctor")
    assert not (place.folder / "callboard.db").exists()
    (place.folder / "callboard.db").write_text("not a database, surely" * 100)
    done = place.run("doctor")
    assert done.code == 1
    assert "failed store" in done.out
    assert place.run("doctor", "--app", "nosuch").code == 2
    done = place.run("doctor", CALLBOARD_QUEUES="emails:ten")
    assert (done.code, "failed settings" in " ".join(done.out.split())) == (2, True)


def test_doctor_says_in_a_sentence_why_an_app_can_not_be_imported(place):
    (place.folder / "broken.py").write_text("1 / 0")
    for app, why in (("nosuch", "ModuleNotFoundError: No module named 'nosuch' ("), ("broken", "by zero at ")):
        (message,) = [
            check["text"] for check in place.run("doctor", "--app", app, "--json").json if check["subject"] == "app"
        ]
        assert why in message
        assert "Traceback" not in message


@pytest.mark.ci
def test_the_client_answers_for_the_package(place, node):
    del node
    client = Client(f"sqlite:///{place.folder}/callboard.db")
    assert client.status().leader == "n1"
    assert client.reachable()[0].info.node == "n1"
    assert repr(client).startswith("<Client of sqlite:///")
