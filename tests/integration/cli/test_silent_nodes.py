"""Commands answer promptly and truthfully when nodes are dead or stalled."""

import re
import signal
import threading

import pytest
from clikit import Place

from callboard.control import event_stream
from callboard.core.errors import Unavailable
from callboard.core.messages import EventLine, FollowEvents
from callboard.core.records import NodeInfo, SessionView

WANTED = FollowEvents("", "", "", "debug", 10, follow=False, parted=False)


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


@pytest.mark.ci
def test_with_the_only_node_killed_no_command_counts_on_it(place):
    with place.node("--node-id", "n1") as node:
        node.wait_event("dispatcher.term_begun")
        node.signal(signal.SIGKILL)
        node.wait()
    job = place.push("boom")
    status = place.run("status", "--json").json
    assert (status["health"], status["leader"], status["nodes"], status["slots"]) == ("warning", None, [], 0)
    assert status["unserved"] == {"default": 1}
    why = place.run("why", job, "--json").json
    assert why["code"] == "no_node"
    assert "start one" in why["sentence"]


@pytest.mark.slow
def test_events_skip_and_name_stalled_nodes(place, monkeypatch):
    monkeypatch.setattr(event_stream, "ANSWER_S", 2.0)
    lasting = ("--session-ttl", "60")
    with place.node("--node-id", "n1", *lasting) as one, place.node("--node-id", "n2", *lasting) as two:
        for node in (one, two):
            node.wait_event("heartbeat.session_opened")
        place.stand_still(two)
        try:
            missing = []
            found = list(place.client.events(missing=lambda *why: missing.append(why)))
            shown = place.run("events")
        finally:
            two.signal(signal.SIGCONT)
    assert {event["node"] for event in found} == {"n1"}
    assert [(node, "not answer" in why) for node, why in missing] == [("n2", True)]  # its beat is late, or its events
    assert re.search("without the events of node n2: .*not answer", shown.err)
    assert "n1" in shown.out


class Source:
    """A node's events, once all nodes have been asked."""

    def __init__(self, asked, fault):
        self.asked, self.fault, self.closed = asked, fault, threading.Event()

    def follow(self, _wanted):
        self.asked.wait(10.0)
        if self.fault == "silent":
            self.closed.wait(10.0)
        if self.fault:
            raise Unavailable("gone")
        yield EventLine('{"event": "x"}', 0)

    def close(self):
        self.closed.set()


def kept(monkeypatch, *faults):
    """Ask a node for each of these; the events, and of which nodes they are missing."""
    monkeypatch.setattr(event_stream, "ANSWER_S", 0.5)
    asked, missing = threading.Barrier(len(faults)), []
    views = [SessionView(number, NodeInfo(f"n{number}", f"b{number}"), 0, 10.0, ()) for number in range(len(faults))]
    lines = event_stream.kept(
        views, WANTED, lambda view: Source(asked, faults[view.session]), lambda *why: missing.append(why)
    )
    return len(lines), missing


def test_all_nodes_are_asked_at_once_with_one_deadline(monkeypatch):
    silent = "it did not answer within 0.5 s"
    assert kept(monkeypatch, "", "silent", "ended", "silent", "") == (
        2,
        [("n1", silent), ("n2", "gone"), ("n3", silent)],
    )


def test_when_none_answers_that_is_an_error(monkeypatch):
    with pytest.raises(Unavailable, match="did not answer"):
        kept(monkeypatch, "silent", "silent")
