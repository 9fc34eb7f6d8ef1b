"""Admin commands: one way for all who give them, and an event that says who, what and when."""

from __future__ import annotations

import logging
import socket
from datetime import UTC, datetime, timedelta

import pykka
import pytest
from clikit import Place
from controlkit import serving
from kit import eventually

import callboard
from callboard.actors.framework.base import DISPATCHER
from callboard.actors.framework.directory import ask_later
from callboard.actors.framework.mailbox import Mailbox
from callboard.control.commands import this_user
from callboard.control.socket_client import SocketClient
from callboard.core.cluster.frames import frame
from callboard.core.errors import InvalidArgument, NotFound, QueueError
from callboard.core.leader.stored_holds import read_holds
from callboard.core.limits.stored_admission import read_key_limits
from callboard.core.messages import (
    ADMIN_COMMANDS,
    AskStatus,
    Done,
    FlowsDue,
    HoursDue,
    OrderGiven,
    RetryJobs,
    SetHours,
    encode_message,
)
from callboard.core.records import NewJob, ScheduleRow
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.stored_cron import put_schedule
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec
from callboard.messages import PushJobs, SetPaused

COMMANDS = {
    "Scale": ("scale emails 3 --node n1", {"queue": "emails", "slots": 3, "of_node": "n1"}),
    "SetPaused": ("pause later", {"queue": "later", "paused": True}),
    "PauseName": ("pause --name report", {"name": "report", "paused": True}),
    "RescheduleJob": ("reschedule waits --in 1h", {"job": "waits", "delay_s": 3600.0}),
    "CancelJob": ("cancel waits", {"job": "waits"}),
    "PurgeQueue": ("purge later", {"queue": "later", "count": 1}),
    "PurgeTenant": ("purge shared --tenant acme", {"queue": "shared", "tenant": "acme", "count": 1}),
    "SetLimits": ("limit later --max-depth 9 --aging 60", {"queue": "later", "max_depth": 9, "aging_s": 60.0}),
    "SetKeyLimit": (
        "limit --key stripe --running 2 --rate 9 --per 60",
        {"key": "stripe", "running": 2, "rate": 9, "per_s": 60.0},
    ),
    "StopKey": ("key stop globex --reason 503", {"key": "globex", "stopped": True, "reason": "503"}),
    "SetHours": (
        "limit later --open 22-6 --zone europe/berlin",
        {"queue": "later", "open": "22:00-06:00", "zone": "Europe/Berlin"},
    ),
    "SetRetention": ("retention later --failed 2d --yes", {"queue": "later", "failed_s": 172_800.0}),
    "RetryFailed": ("failed retry to-retry", {"job": "to-retry"}),
    "ForgetFailed": ("failed forget to-forget", {"jobs": ["to-forget"], "count": 1}),
    "RetryAllFailed": ("failed retry --all --queue emails", {"queue": "emails", "count": 1}),
    "PruneFinished": ("prune", {"count": 1}),
    "RunSchedule": ("schedule run hourly", {"schedule": "hourly"}),
    "PauseSchedule": ("schedule pause hourly", {"schedule": "hourly", "paused": True}),
    "RemoveSchedule": ("schedule remove hourly", {"schedule": "hourly"}),
    "AdoptCluster": ("cluster adopt --yes", {"backend": "store"}),
    "DrainNode": ("drain n1", {"of_node": "n1", "draining": True}),
}
"""A command for each order, and what its event says beside who gave it."""
SEEN = {
    "Scale": lambda client: [pool.slots for pool in client.status().nodes[0].pools] in ([3], []),
    "SetPaused": lambda client: client.status().paused == ("later",),
    "PauseName": lambda client: list(read_holds(client.store).paused) == ["report"],
    "RescheduleJob": lambda client: client.store.job("waits").state.name == "DELAYED",
    "CancelJob": lambda client: client.store.job("waits").state.name == "CANCELLED",
    "PurgeQueue": lambda client: client.store.job("to-purge") is None,
    "PurgeTenant": lambda client: client.store.job("of-acme") is None,
    "DrainNode": lambda client: all(node.draining for node in client.status().nodes),
    "SetLimits": lambda client: client.store.counts(["later"])[0].max_depth == 9,
    "SetKeyLimit": lambda client: [row.key for row in read_key_limits(client.store) if row.limit] == ["stripe"],
    "StopKey": lambda client: list(client.stopped_keys()) == ["globex"],
    "SetHours": lambda client: client.hours("later").open == "22:00-06:00",
    "SetRetention": lambda client: client.retention("later").failed_s == 172_800,
    "RetryFailed": lambda client: "operator's retry" in [run.end for run in client.store.job("to-retry").history],
    "ForgetFailed": lambda client: client.store.job("to-forget") is None,
    "RetryAllFailed": lambda client: (
        "operator's retry" in [run.end for run in client.store.job("to-retry").history][1:]
    ),
    "PruneFinished": lambda client: client.store.job("waits") is None,
    "RunSchedule": lambda client: client.store.counts(["later"])[0].ready > 0,
    "PauseSchedule": lambda client: read_schedules(client.store)[0].paused,
    "RemoveSchedule": lambda client: read_schedules(client.store) == (),
    "AdoptCluster": lambda client: client.store.fence().backend == "store",
}


def fill(client):
    """Create the data that the commands work on."""
    store, body = client.store, b"\x81\xa1a\x80"
    store.push([NewJob("waits", "boom", "waiting", body), NewJob("to-purge", "boom", "later", body)])
    store.push([NewJob(job_id, "boom", "emails", body, max_attempts=1) for job_id in ("to-retry", "to-forget")])
    store.push(
        [
            NewJob(f"of-{name}", "boom", "shared", body, gate=pack_key_spec(KeySpec("shared", (), Tenant(name))))
            for name in ("acme", "globex")
        ]
    )
    hourly = NewJob("hourly", "boom", "later", body)
    put_schedule(store, ScheduleRow("hourly", "0 0 29 2 *", "UTC", "skip", 60.0, hourly, 0))
    eventually(lambda: len(client.failed.list()) == 2, 20, "two jobs have failed")


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


@pytest.fixture
def node(place):
    """A node that leads, and what there is to give orders about."""
    with place.node("--node-id", "n1", "--queue", "emails:2") as node:
        node.wait_event("dispatcher.term_begun")
        fill(place.client)
        yield node


def given(client, **about):
    """The events of orders that say this."""
    return [event for event in client.events(event="order.given") if about.items() <= event.items()]


def test_each_order_has_a_command_here():
    assert {*COMMANDS, "RetryJobs"} == {*SEEN, "RetryJobs"} == {order.__name__ for order in ADMIN_COMMANDS}


@pytest.mark.ci
@pytest.mark.usefixtures("node")
def test_many_jobs_are_retried_by_one_order(place):
    """Pages give it; a command names few jobs, and says of each what became of it."""
    client = place.client
    tokens = [client.store.job(job_id).token for job_id in ("to-retry", "to-forget")]
    done = client.order(RetryJobs(("to-retry", "to-forget", "none"), (*tokens, None)), by="ada")
    assert (done.count, done.text) == (2, "run again since, or another job holds their unique key")
    (event,) = given(client, command="RetryJobs")
    assert (event["by"], event["jobs"], event["count"]) == ("ada", ["to-retry", "to-forget", "none"], 2)
    assert "tokens" not in event
    for jobs, tokens in (((), ()), (("a", "b"), (None,)), (("a",) * 501, ())):
        with pytest.raises(InvalidArgument):
            client.order(RetryJobs(jobs, tokens))


@pytest.mark.slow
@pytest.mark.usefixtures("node")
def test_each_command_is_obeyed_and_leaves_an_event(place):
    began = datetime.now(UTC)
    for order, (words, about) in COMMANDS.items():
        if order == "RetryAllFailed":
            eventually(place.client.failed.list, 20, "the job that was retried has failed again")
        place.ok(*words.split())
        (event,) = given(place.client, command=order)
        assert about.items() <= event.items()
        assert (event["by"], event["node"]) == (this_user(), "n1")
        assert began - timedelta(seconds=1) < datetime.fromisoformat(event["time"]) < datetime.now(UTC) + timedelta(1)
        eventually(lambda order=order: SEEN[order](place.client), 20, f"{order} is in force")


@pytest.mark.slow
def test_commands_work_where_no_node_runs(place, caplog):
    with place.node("--node-id", "n1", "--queue", "emails:2"):
        fill(place.client)
    for order, (words, _) in COMMANDS.items():
        place.ok(*words.split())
        if order != "Scale":
            assert SEEN[order](place.client), order
    with caplog.at_level(logging.INFO, "callboard.orders"):
        place.client.resume("later")
    assert f"'by': '{this_user()}', 'command': 'SetPaused', 'queue': 'later'" in caplog.text


@pytest.mark.slow
@pytest.mark.usefixtures("node")
def test_page_client_and_queue_issue_commands_alike(place):
    client = place.client
    client.order(SetPaused("a", paused=True), by="ada@example.org")
    with callboard.Client(client.url, by="the shop's page") as page:
        page.pause("b")
        page.failed.retry(client.failed.list()[0])
    client.queue.failed.forget("nobody")
    assert client.dispatcher.ask(SetPaused("c", paused=True)) == Done()
    assert [(event["by"], event["command"]) for event in given(client)] == [
        ("ada@example.org", "SetPaused"),
        ("the shop's page", "SetPaused"),
        ("the shop's page", "RetryFailed"),
        (this_user(), "ForgetFailed"),
        (this_user(), "SetPaused"),
    ]
    assert client.status().paused == ("a", "b", "c")


@pytest.mark.ci
def test_refused_command_leaves_no_event(place, node):
    client = place.client
    with pytest.raises(NotFound):
        client.failed.retry("nobody")
    with pytest.raises(InvalidArgument, match="not an admin command; expected one of Scale"):
        client.order(PushJobs(()))
    with pytest.raises(InvalidArgument, match="max_depth"):
        client.limit("later", max_depth=0)
    assert not given(client)
    assert node.stop() == 0


@pytest.mark.slow
def test_one_node_logs_an_order_from_another_machine(place, node, monkeypatch):
    with place.node("--node-id", "n2", "--queue", "emails:2") as other:
        for one in (node, other):
            one.wait_event("cluster.listening")
        monkeypatch.setattr(socket, "gethostname", lambda: "another-machine")
        with callboard.Client(place.client.url) as client:
            client.limit("later", max_depth=3, aging=timedelta(minutes=1))
            event = node.wait_event("order.given")
            assert (event["command"], event["max_depth"], event["aging_s"]) == ("SetLimits", 3, 60.0)
            assert event["by"].endswith("@another-machine")
            client.scale("emails", 4)
            other.wait_event("worker.scaled", slots=4)
            assert len(given(client)) == 2
        assert not [event for event in other.events if event.get("event") == "order.given"]


@pytest.mark.parametrize(
    ("order", "by"),
    [
        (b"\xc1", "me"),
        (encode_message(AskStatus()), "me"),
        (encode_message(SetPaused("no queue!", paused=True)), "me"),
        (encode_message(SetPaused("later", paused=True)), ""),
        (encode_message(SetPaused("later", paused=True)), "x" * 201),
    ],
)
def test_node_rejects_malformed_commands(order, by):
    with serving() as served, SocketClient(served.path) as client:
        with pytest.raises(QueueError):
            client.ask(OrderGiven(order, by))
        assert not [line for line in served.events.seen if line["event"] == "order.given"]
        assert frame(OrderGiven(order, by))


def test_a_request_after_new_hours_does_not_overtake_their_reading():
    mailbox = Mailbox()
    with serving() as served, SocketClient(served.path) as client:
        served.directory.add(DISPATCHER, pykka.ThreadingActor().actor_ref)
        served.directory.ref(DISPATCHER).actor_inbox = mailbox
        served.directory.tell(DISPATCHER, FlowsDue())
        client.ask(OrderGiven(encode_message(SetHours("night")), "ada"))
        ask_later(served.directory.ref(DISPATCHER), AskStatus(), print)
    assert [mailbox.get().message for _ in range(3)] == [FlowsDue(), HoursDue(), AskStatus()]
