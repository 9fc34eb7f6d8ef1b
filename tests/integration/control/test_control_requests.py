"""A node's socket answers commands, questions and followers."""

from __future__ import annotations

import json
import shutil
import threading
from pathlib import Path

import pytest
from controlkit import SPECS, receive, serving, short_runtime_dir
from kit import eventually

from callboard.backends.clock import SystemClock
from callboard.control.socket_client import SocketClient
from callboard.core.cluster.frames import HEADER_BYTES, FrameBuffer, frame
from callboard.core.cluster.socket_messages import AskJobs, KnownJobs
from callboard.core.codec import encode
from callboard.core.errors import NotFound, PayloadTooLarge, QueueFull, Unavailable
from callboard.core.messages import (
    Begin,
    CancelJob,
    Done,
    EventLine,
    EventsEnd,
    FollowEvents,
    NodeStatus,
    PurgeQueue,
    Refused,
    Scale,
    decode_message,
)
from callboard.runtime import control_connection, control_server
from callboard.runtime.logs import EventLog


@pytest.fixture(autouse=True)
def _own_runtime_dir(monkeypatch):
    folder = short_runtime_dir(monkeypatch)
    yield
    shutil.rmtree(folder)


def test_commands_reach_the_dispatcher_and_its_answer_comes_back():
    asked = []

    def answer(message):
        asked.append(message)
        return Done(7, "ok")

    with serving(answer) as served, SocketClient(served.path) as client:
        assert client.ask(Scale("emails", 3)) == Done(7, "ok")
        assert client.ask(PurgeQueue("emails")) == Done(7, "ok")
        assert asked == [Scale("emails", 3), PurgeQueue("emails")]
        event = served.events.wait("control.command", command="Scale")
    assert (event["queue"], event["slots"], event["of_node"], event["node"]) == ("emails", 3, None, "n1")


def test_a_socket_that_a_cleaner_of_old_files_removed_comes_back(monkeypatch):
    monkeypatch.setattr(control_server, "CHECK_S", 0.05)
    with serving(lambda _m: Done(7, "ok")) as served, SocketClient(served.path) as before:
        shutil.rmtree(Path(served.path).parent)
        eventually(Path(served.path).exists, 10.0, "it is there again")
        with SocketClient(served.path) as client:
            assert client.ask(PurgeQueue("emails")) == Done(7, "ok")
        assert before.ask(PurgeQueue("emails")) == Done(7, "ok"), "connections go on"


def test_a_refusal_becomes_the_error_that_it_names():
    with serving(lambda _m: Refused("NotFound", "no job 'x'")) as served, SocketClient(served.path) as client:
        with pytest.raises(NotFound, match="no job 'x'"):
            client.ask(CancelJob("x"))
        assert isinstance(client.ask(AskJobs()), KnownJobs)  # the connection goes on


def test_an_error_of_ours_and_a_bug_both_become_answers():
    def answer(message):
        if isinstance(message, CancelJob):
            raise QueueFull("the mailbox is full")
        raise ZeroDivisionError("a bug")

    with serving(answer) as served, SocketClient(served.path) as client:
        with pytest.raises(QueueFull, match="mailbox"):
            client.ask(CancelJob("x"))
        with pytest.raises(Exception, match="internal error in callboard: ZeroDivisionError"):
            client.ask(PurgeQueue("q"))


def test_dead_dispatcher_is_reported_at_once():
    with serving() as served, SocketClient(served.path) as client:
        served.directory.ref("dispatcher").stop()
        with pytest.raises(Unavailable, match="restarting its dispatcher"):
            client.ask(PurgeQueue("q"))


def test_a_dispatcher_that_does_not_answer_costs_a_bounded_time(monkeypatch):
    monkeypatch.setattr(control_connection, "ANSWER_S", 0.2)
    go = threading.Event()
    with serving(lambda _m: go.wait(10) and Done()) as served:
        try:
            with SocketClient(served.path) as client, pytest.raises(Unavailable, match="did not answer in time"):
                client.ask(PurgeQueue("q"))
            with SocketClient(served.path) as client:  # others are served meanwhile
                assert isinstance(client.ask(AskJobs()), KnownJobs)
        finally:
            go.set()


def test_requests_sent_in_one_go_are_answered_in_order():
    with serving(lambda message: Done(text=message.queue)) as served, served.connect() as client:
        client.sendall(b"".join(frame(PurgeQueue(f"q{n}")) for n in range(50)))
        assert [receive(client).text for _ in range(50)] == [f"q{n}" for n in range(50)]


def test_oversized_answer_is_refused_with_an_error_to_the_client():
    big = NodeStatus(
        "n1",
        "b",
        1,
        leading=False,
        epoch=0,
        session=0,
        actors={},
        pools=(),
        running=tuple((f"{n:0>200}", "x" * 200, "y" * 200, 1, 1.0) for n in range(2000)),
    )
    with serving(lambda _m: big) as served, SocketClient(served.path) as client, pytest.raises(PayloadTooLarge):
        client.ask(PurgeQueue("q"))


def test_jobs_are_described_by_name_or_all_together():
    with serving() as served, SocketClient(served.path) as client:
        assert client.ask(AskJobs("send_email")) == KnownJobs(SPECS)
        assert client.ask(AskJobs("send_emial")) == KnownJobs((), near=" (did you mean 'send_email'?)")
        assert client.ask(AskJobs()) == KnownJobs(SPECS)
        assert client.ask(AskJobs(after="send_email")) == KnownJobs(())


def test_a_message_that_is_no_request_ends_the_connection_with_an_event():
    with serving() as served, served.connect() as client:
        client.sendall(frame(Begin()))
        assert receive(client) == Refused("CodecError", "Begin is not a request")
        assert receive(client) is None
        served.events.wait("control.refused", reason="bad frame")


def framed(body):
    return len(body).to_bytes(HEADER_BYTES, "big") + body


def test_a_newer_clients_message_is_refused_with_an_event_and_its_new_field_let_pass():
    with serving(lambda message: Done(message.slots)) as served:
        with served.connect() as client:
            client.sendall(framed(encode([82, {"queue": "q", "slots": 9, "colour": "blue"}])))
            assert receive(client) == Done(9)
        with served.connect() as client:
            client.sendall(framed(encode([9_999, {}])))
            assert receive(client) == Refused("CodecError", "unknown message tag 9999")
        served.events.wait("control.refused", reason="bad frame")


def test_kept_events_pass_the_filter_and_end():
    with serving() as served, SocketClient(served.path) as client:
        for number in range(5):
            served.log.emit("worker:a", "job.failed", job=f"j{number}")
            served.log.emit("elector", "elector.elected", term=number)
        lines = [json.loads(came.line) for came in client.follow(FollowEvents(event="job.", last=3))]
        assert [line["job"] for line in lines] == ["j2", "j3", "j4"]
        lines = [json.loads(came.line) for came in client.follow(FollowEvents(actor="elector", level="info"))]
        assert [line["term"] for line in lines] == [0, 1, 2, 3, 4]


def test_a_follower_gets_each_event_once_and_the_last_ones_before_the_end():
    with serving() as served:
        served.log.emit("worker:a", "job.failed", job="before")
        with SocketClient(served.path) as client:
            stream = client.follow(FollowEvents(event="job.", follow=True))
            got = [json.loads(next(stream).line)["job"]]
            for number in range(300):
                served.log.emit("worker:a", "job.failed", job=str(number))
            served.server.close()
            got += [json.loads(came.line)["job"] for came in stream]
    assert got == ["before", *map(str, range(300))]


def test_event_emitted_while_a_client_subscribes_is_sent_once():
    log = EventLog("n1", SystemClock(), style="off")
    log.emit("worker:a", "job.failed", job="before")
    emitter = threading.Thread(target=lambda: log.emit("worker:a", "job.failed", job="between"))

    def read_during_an_emit(number):
        emitter.start()
        emitter.join(0.05)
        return EventLog.since(log, number)

    log.since = read_during_an_emit
    stream = control_connection.Stream(log, FollowEvents(follow=True), lambda: None)
    emitter.join()
    log.emit("worker:a", "job.failed", job="after")
    stream.end()
    buffer, got = FrameBuffer(), []
    buffer.add(stream.frames(1 << 20))
    while (body := buffer.take()) is not None:
        got.append(decode_message(body))
    assert [json.loads(came.line)["job"] for came in got[:-1]] == ["before", "between", "after"]
    assert got[-1] == EventsEnd()


@pytest.mark.ci
def test_a_slow_follower_loses_lines_with_a_count_and_blocks_nobody(monkeypatch):
    monkeypatch.setattr(control_connection, "LINES_MAX", 100)
    text = "x" * 10_000
    with serving() as served, served.connect() as slow:
        slow.sendall(frame(FollowEvents(event="job.", follow=True, last=0)))
        with SocketClient(served.path) as client:
            assert isinstance(client.ask(AskJobs()), KnownJobs)  # so the follower before it is taken up
            for number in range(3_000):  # 30 MB, far beyond all buffers
                served.log.emit("worker:a", "job.failed", job=str(number), error=text)
            assert isinstance(client.ask(AskJobs(), 5.0), KnownJobs)
        got, lost = [], 0
        while len(got) + lost < 3_000:
            if not len(got) % 50:
                served.log.emit("worker:a", "job.failed", job="tick")  # the loss is reported with the next event
            came = receive(slow)
            assert isinstance(came, EventLine)
            lost += came.lost
            job = json.loads(came.line)["job"]
            if job != "tick":
                got.append(int(job))
        assert lost > 0
        assert got == sorted(set(got))


def test_a_follower_that_speaks_is_dropped():
    with serving() as served, served.connect() as client:
        client.sendall(frame(FollowEvents(follow=True, last=0)))
        with SocketClient(served.path) as other:
            other.ask(AskJobs())
        client.sendall(b"x")
        assert receive(client) is None
        served.events.wait("control.refused", reason="sent data while it was following events")


def test_a_follower_that_goes_away_is_forgotten():
    with serving() as served:
        follower = served.connect()
        follower.sendall(frame(FollowEvents(follow=True, last=0)))
        with SocketClient(served.path) as client:
            client.ask(AskJobs())
            before = len(served.log._followers)
            follower.close()
            eventually(lambda: len(served.log._followers) == before - 1, 5.0, "the follower is forgotten")


def test_an_event_too_long_for_a_line_is_cut_to_its_main_fields():
    with serving() as served, SocketClient(served.path) as client:
        served.log.emit("worker:a", "job.failed", job="j", error="x" * 2_000_000)
        (came,) = client.follow(FollowEvents(event="job."))
        line = json.loads(came.line)
    assert line["job"] == "j"
    assert line["too_long_chars"] > 2_000_000
    assert "error" not in line


def test_the_end_of_kept_events_is_a_message_of_its_own():
    with serving() as served, served.connect() as client:
        client.sendall(frame(FollowEvents(last=0)) + frame(AskJobs()))
        assert receive(client) == EventsEnd()
        assert isinstance(receive(client), KnownJobs)
