"""`callboard reschedule`, and the same from a program, beside a real node."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta

import pytest
from clikit import Place
from kit import eventually

import callboard
from callboard import Conflict, Unique, testing
from callboard.messages import PushJobs


@callboard.job(name="reschedule.double")
def double(n: int) -> int:
    return 2 * n


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


def test_command_moves_what_it_can_and_says_why_not_the_rest(place):
    for job_id in ("a", "b"):
        place.push("send_email", "--arg", "to=x", "--id", job_id, "--in", "1d")
    place.ok("cancel", "b")
    at = (datetime.now(UTC) + timedelta(hours=1)).replace(microsecond=0)
    done = place.run("reschedule", "b", "a", "--eta", at.isoformat())
    assert (done.code, done.out) == (1, f"a: due at {at:%Y-%m-%dT%H:%M:%SZ}\n")
    assert "job b can't be rescheduled: it has ended; push a new job" in done.err
    assert place.run("reschedule", "a", "--in", "0", "--json").json == {
        "a": {"due_ms": pytest.approx(place.client.store.job("a").due_ms, abs=10_000)}
    }
    assert place.ok("reschedule", "a", "--in", "0").strip() == "a: it was due already, and keeps its place"
    assert "rescheduled" in place.ok("changes")


def test_push_with_the_id_of_a_cancelled_job_fails(place):
    place.ok("cancel", place.push("send_email", "--arg", "to=x", "--id", "a"))
    done = place.run("push", "send_email", "--arg", "to=x", "--id", "a", "--app", "shop")
    assert (done.code, done.out) == (1, "")
    assert "was not pushed: its id 'a' belongs to a cancelled job" in done.err


@pytest.mark.slow
def test_push_message_with_the_id_of_a_cancelled_job_raises(place):
    with place.node("--queue", "emails:1") as node:
        node.wait_event("dispatcher.term_begun")
        client = place.client
        client.cancel(client.queue.push(double.bind(1), id="a"))
        with pytest.raises(Conflict, match="its id 'a' belongs to a cancelled job"):
            client.dispatcher.ask(PushJobs(double.using(id="a").bind(1)))


def test_push_can_share_a_key_and_tell_of_a_duplicate(place):
    flags = "push", "send_email", "--arg", "to=x", "--app", "shop", "--unique", "k", "--unique-shared"
    holder = place.client.queue.push(double.bind(1), unique=Unique("k", shared=True))
    assert place.ok(*flags).strip() == holder
    done = place.run(*flags, "--on-duplicate", "raise")
    assert (done.code, f"job {holder} has its unique key 'k'" in done.err) == (1, True)


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ("", "either --in or --eta"),
        ("--in 5 --eta 2030-01-01T08:00Z", "either --in or --eta"),
        ("--in soon", "not a duration"),
        ("--eta 2030-01-01T08:00", "no time zone"),
    ],
)
def test_command_needs_one_clear_time(place, flags, message):
    done = place.run("reschedule", "a", *flags.split())
    assert done.code == 2
    assert message in done.err


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("--limit", "api")], ids=["plain", "limit"])
def test_node_runs_a_job_at_its_new_time(place, options):
    with place.node("--queue", "emails:1") as node:
        node.wait_event("dispatcher.term_begun")
        job_id = place.push("send_email", "--arg", "to=x", "--in", "1d", *options)
        client = place.client
        due = client.reschedule(job_id, 0.5)
        eventually(lambda: client.store.job(job_id).state.name == "COMPLETED", 20, "the job has run")
        assert client.store.job(job_id).assigned_ms >= round(due.timestamp() * 1000)


def test_queue_for_tests_reschedules_without_blocking_the_loop():
    with testing.as_default(testing.memory_queue()) as queue:
        job_id = double.later(86_400, 21)
        assert not testing.drain(queue).runs
        asyncio.run(queue.areschedule(job_id, 0))
        testing.drain(queue)
        assert queue.result(job_id, timeout=0) == 42
