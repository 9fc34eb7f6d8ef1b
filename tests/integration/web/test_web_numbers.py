"""The board's numbers are the store's: of what waits, what failed, what runs, and how that goes on."""

from __future__ import annotations

import re
import threading

import pytest
from kit import eventually
from numberskit import MadeUp, read
from webkit import Board, without_nodes

from callboard.actors.admin.minute_stats import record_waiting
from callboard.backends.store.encrypted import sealed
from callboard.cli.status import _show
from callboard.cli.top_live import Place, screen
from callboard.config.settings import NodeSettings
from callboard.core.codec import SEALED
from callboard.core.kv.values import ByIds, Change, Move
from callboard.core.lifecycle import Event
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.limits.stored_stops import order_stop
from callboard.core.messages import MinuteDue, NodeStatus, StopKey
from callboard.core.monitoring import stored_causes as causes
from callboard.core.monitoring.minutes import Tally, leaders_minute, read_minutes, record_minute
from callboard.core.records import JobState, KeyLimit, NewJob, OutcomeKind
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.payload_keys import PayloadKeys
from callboard.core.workflows.progress import pack_body
from callboard.runtime.cause_counter import CauseCounter
from callboard.runtime.node import Node
from callboard.web import failed
from callboard.web.snapshot import Kept, read_snapshot


@pytest.fixture
def url(monkeypatch):
    yield from without_nodes(monkeypatch)


@pytest.fixture
def board(url):
    return Board(url, name="ada")


@pytest.fixture
def node(board):
    return MadeUp(board.client.store, "charges", "emails")


def fresh(board, path="", **query):
    board.site._reads.renew()
    return board.page(path, **query)


def in_terminals(board, capsys):
    """Return the output of `callboard status` and `callboard top`."""
    snapshot = read_snapshot(board.client, Kept())
    _show(snapshot.status, snapshot.now_ms, as_json=False)
    top = "".join(text for _, text in screen(snapshot, Place(160, 30, ""), ""))
    return " ".join(capsys.readouterr().out.split()), top


@pytest.mark.ci
def test_jobs_behind_a_limit_of_0_wait_for_a_person(board, node, capsys):
    set_key_limit(node.store, "stripe", KeyLimit(running=0))
    node.push("charges", 200, "stripe")
    page = board.page()
    assert read(page, "h1") == "charges is blocked."
    assert "Backlog 200 longest " in read(page)
    message = "200 jobs in charges wait for stripe"
    assert read(page, 'tbody class="wants"') == f"{message} its limit is 0, so none of them starts Allow more"
    assert 'href="/work?key=stripe"' in page
    assert re.search(r"All queues 200 .* charges 200 [\d.]+ m?s 0 of 2 stripe lets none run", read(page))
    own = read(board.page("queue", name="charges"))
    assert re.search(r"200 wait for stripe 200 .* 200 wait for the limit of stripe \(stopped\) longest: \d", own)
    assert all(message in text for text in in_terminals(board, capsys))
    record_waiting(node.store)
    (minute,) = read_minutes(node.store, 0, 1 << 40)
    assert leaders_minute(minute.data)["charges"].ready == 200, "and in the history"


def test_timed_stop_needs_no_operator_but_counts_as_behind(board, node):
    node.push("charges", 3, "stripe")
    order_stop(node.store, StopKey("stripe", until_ms=node.store.store_now_ms() + 600_000))
    page = board.page()
    assert read(page, "h1") == "charges is behind."
    assert read(page, 'tbody class="wants"').startswith(
        "charges is behind by 3 jobs; 2 slots are idle, so more won't help"
    )
    assert re.search(r"stripe is stopped until [^.]*\d\d:\d\d", page)
    order_stop(node.store, StopKey("stripe"))
    assert "it is stopped until somebody starts it" in fresh(board)


@pytest.mark.ci
def test_steps_count_as_waiting_and_need_attention_after_a_failure(board, node):
    node.store.push(
        [
            NewJob("f", FLOW_NAME, "emails", pack_body([]), waits=True),
            NewJob("f~b", "send", "emails", b"\x81\xa1a\x80", waits=True),
        ]
    )
    assert read(board.page(), "h1") == "All queues keep up."
    assert "2 wait for other steps" in board.page()
    assert re.search(r"All queues 2 ([\d.]+ m?s) .* emails 2 \1", read(board.page())), "the same longest wait"
    node.store.apply_changes([Change(moves=[Move("f", Event.GIVE_UP, error=b"\x90")])])
    page = fresh(board)
    assert read(page, "h1") == "1 job has failed."
    assert '<a href="/workflow?id=f"><b>steps wait in emails</b>' in page


def test_a_queue_says_by_how_much_it_grows_or_when_it_is_empty(board, node, capsys):
    node.push("charges", 500, "stripe")
    node.push("emails", 300)
    node.past(charges=(500, 33), emails=(300, -20))
    assert re.search(r"charges 500 .* grows by 33 a minute emails 300 .* empty at ", read(board.page()))
    assert 'class="worse">grows by 33 a minute' in board.page()
    assert read(board.page("queue", name="charges"), "h1") == (
        "500 jobs wait in charges for stripe; it grows by 33 a minute."
    )
    assert [(one.grows, one.empty_in_s) for one in board.client.status().queues] == [(33, None), (0, 900)]
    assert all("grows by 33 a minute" in text for text in in_terminals(board, capsys))


@pytest.mark.ci
def test_a_queue_shows_the_jobs_that_finished_in_its_last_minute(board, node):
    node.push("emails", 54)
    tally = Tally()
    tally.add("emails", OutcomeKind.COMPLETED, 58)
    tally.add("emails", OutcomeKind.FAILED, 2)
    record_minute(node.store, "pool", 60_000 + node.store.store_now_ms() % 60_000, tally.report("n", "emails", 2, 60.0))
    assert "Finished in the last full minute 60 " in read(board.page("queue", name="emails"))


@pytest.mark.slow
def test_jobs_that_wait_on_a_node_keep_no_slot_busy(board, node, monkeypatch):
    node.push("emails", 2)
    node.take("emails", 2)
    (view,) = node.store.sessions()
    assert re.search(r"does not answer CPU -; memory - - - -", read(board.page("nodes")))
    job = node.store.jobs(JobState.RUNNING, None, 1)[0]
    of_1_2_0 = NodeStatus(
        view.info.node,
        view.info.boot_id,
        1,
        leading=True,
        epoch=1,
        session=1,
        actors={},
        pools=(),
        running=((job.id, job.name, "emails", 2, 0.5),),
    )
    monkeypatch.setattr(type(board.client), "_ask_each", lambda *_: {view.info.boot_id: of_1_2_0})
    page = fresh(board, "nodes")
    assert ("1 of 4 - -" in read(page), "1 job is running; 1 more is assigned." in page) == (True, True)
    assert "CPU and memory come from nodes on Linux" in page


@pytest.mark.parametrize(
    ("mailboxes", "shown"), [({"dispatcher": 1200}, "1,200"), (None, "-")], ids=["known", "unknown"]
)
@pytest.mark.slow
def test_a_node_s_page_has_the_mailboxes_and_restarts_of_its_actors(board, node, monkeypatch, mailboxes, shown):
    info = node.store.sessions()[0].info
    status = NodeStatus(
        info.node,
        info.boot_id,
        1,
        leading=True,
        epoch=1,
        session=1,
        actors={"dispatcher": 2, "novel": 3},
        pools=(),
        running=(),
        mailboxes=mailboxes,
    )
    monkeypatch.setattr(type(board.client), "_ask_each", lambda *_: {info.boot_id: status})
    assert f'/node?name={info.node}"' in board.page("nodes")
    assert f"assigns all jobs {shown} 2 novel - 3" in read(board.page("node", name=info.node))


def test_a_node_s_page_says_if_it_is_silent_or_gone(board, node):
    assert "does not answer." in board.page("node", name=node.store.sessions()[0].info.node)
    page = board.page("node", name="<gone>")
    assert "No node of this name runs." in page
    assert "<gone>" not in page


@pytest.mark.ci
def test_no_more_run_than_there_are_slots(board, node):
    node.push("emails", 9)
    node.start(node.take("emails", 9))
    assert re.search(r"All queues 2 of 4 .* emails 2 of 2", read(board.page()))
    assert [(one.assigned, one.running) for one in board.client.status().queues] == [(0, 0), (7, 2)]


@pytest.mark.ci
def test_among_many_queues_the_paused_one_is_named_and_the_quiet_one_is_found(board, node, url):
    for number in range(228):
        node.push(f"tenant-{number:03}", 3)
    node.push("zebra", 1)
    board.client.pause("zebra")
    page = board.page()
    wants = read(page, 'tbody class="wants"')
    assert wants.endswith("zebra is paused 1 job waits Resume 209 more of these See all")
    assert 'href="/queue">find a queue' in page
    assert board.page("queue", q="").count('href="/queue?name=') == 231
    assert read(board.page("queue", q="", stuck="yes"), "h1") == "229 of 231 queues needing attention."
    assert re.findall(r'href="/queue\?name=([^"]*)', board.page("queue", q="EBR")) == ["zebra"]
    reader = Board(url, "read")
    assert "Resume" not in reader.page()
    assert "It takes the role operate to resume it." in reader.page("queue", name="zebra")


@pytest.mark.ci
def test_first_view_counts_each_failure_and_the_rest_matches_the_button(board, node, url):
    node.fail("charges", 700, "TimeoutError")
    node.fail("charges", 40, "KeyError")
    assert "700 charge failed TimeoutError" in read(board.page())
    assert "Retry" not in Board(url, "read").page()
    page = board.page("failures")
    assert len(set(re.findall(r'aria-label="(Retry one first[^"]*)"', page))) == 2
    board.give("retry-one", cause=re.search(r'name="cause" value="(\w+)"', page)[1])
    node.end("charges", 1)
    page = fresh(board, "failures")
    assert "Retry the other 699" in page
    fields = dict(re.findall(r'name="(cause|jobs|until)" value="(\w+)"', page)[:3])
    eventually(lambda: node.store.store_now_ms() > int(fields["until"]), 5.0, "time goes on")
    node.fail("emails", 25, "TimeoutError")
    board.give("retry-cause", sure="yes", **fields)
    eventually(lambda: "Retry: 699 of 699 done." in fresh(board, "failures"), 30.0, "they are retried")
    assert [(one.ready, one.failed) for one in node.store.counts()] == [(699, 40), (0, 25)]
    assert re.search(r"KeyError .* 40 .*TimeoutError .* 25 Retry one first", read(fresh(board, "failures")))
    board.give("retry-cause", sure="yes", **{**fields, "jobs": "7", "until": "9" * 19})
    eventually(lambda: "Retry: 7 of 7 done." in fresh(board, "failures"), 30.0, "no more than it said")
    assert sum(one.failed for one in node.store.counts()) == 58


@pytest.mark.ci
def test_a_long_list_is_counted_by_the_leader_or_says_that_it_is_being_counted(board, node, url, monkeypatch):
    monkeypatch.setattr(causes, "PAGE_MAX", 10)
    node.fail("charges", 200, "TimeoutError")
    go, go_on = threading.Event(), failed.Failures._go_on
    monkeypatch.setattr(failed.Failures, "_go_on", lambda *args: go.wait(30.0) and go_on(*args))
    assert "70 or more charge failed" in read(board.page())
    assert "They are being counted: 70 so far." in board.page("failures")
    counter = CauseCounter(node.store, pytest.fail)
    counter.see(node.store.counts())
    eventually(lambda: causes.read_counted(node.store).jobs == 200, 30.0, "the leader has counted")
    counter.close()
    assert "200 charge failed" in read(Board(url).page())
    go.set()
    eventually(lambda: "200 charge failed" in read(fresh(board)), 30.0, "the board has counted by itself")


@pytest.mark.parametrize("typed", ["state:failed", "state:failed charge"])
def test_bulk_action_affects_no_more_jobs_than_the_button_showed(board, node, typed):
    node.fail("charges", 4, "TimeoutError")
    page = board.page("jobs", q=typed)
    fields = dict(re.findall(r'type="hidden" name="(q|jobs|until)" value="([^"]*)"', page))
    then_ms = node.store.store_now_ms()
    eventually(lambda: node.store.store_now_ms() > then_ms, 5.0, "time goes on")
    node.fail("emails", 3, "TimeoutError")
    board.site._reads.renew()
    board.confirm("retry", **fields)
    eventually(lambda: "Retry: 4 of 4 done." in board.page("jobs", q=typed), 30.0, "they are retried")
    assert sum(one.failed for one in node.store.counts()) == 3


def test_count_is_encrypted_and_ignored_from_a_leader_without_the_key(node):
    keyed = sealed(node.store, PayloadKeys(["a payload key of 32 characters!!"], plain=True))
    plain, node.store = node.store, keyed
    node.fail("charges", 3, "TimeoutError")
    node.fail("charges", 2, "KeyError")
    CauseCounter(plain, pytest.fail).count(plain.counts())
    groups = failed.Failures().read(keyed, 5, keyed.store_now_ms()).groups
    assert [(one.cause.kind, one.number) for one in groups] == [("TimeoutError", "3"), ("KeyError", "2")]
    causes.keep_counted(keyed, causes.read_counted(plain))
    assert plain.read_entries([ByIds("causes", ["failed"])]).entries[0][0].data.startswith(SEALED)


@pytest.mark.ci
def test_the_node_that_leads_counts_each_minute(board, url):
    store = board.client.store
    store.push([NewJob("j", "charge", "charges", b"\x81\xa1a\x80", waits=True)])
    store.apply_changes([Change(moves=[Move("j", Event.GIVE_UP, error=b"\x90")])])
    leader = Node(NodeSettings(app=(), store=url, pools=(), log_style="off"))
    leader.start()
    try:
        eventually(
            lambda: leader.tell("dispatcher", MinuteDue()) and causes.read_counted(store).jobs == 1,
            30.0,
            "it leads, and has counted",
        )
    finally:
        leader.stop(0.0)
        leader.wait(30.0)
