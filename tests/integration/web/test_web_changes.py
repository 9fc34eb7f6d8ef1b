"""The page Changes on a store without nodes: its report on a minute, and its undo buttons."""

from __future__ import annotations

import json
import re
from html import unescape

import pasts
import pytest
from changekit import DAY, Earlier, a_bad_night
from webkit import EVIL, Board, without_nodes

from callboard.control.commands import carry_out
from callboard.core.kv.values import Change, Put
from callboard.core.limits.stored_admission import read_key_limits
from callboard.core.messages import Scale, SetKeyLimit
from callboard.core.monitoring.changes import CHANGE, read_changes
from callboard.core.monitoring.versions import Started, record_version
from callboard.core.records import KeyLimit
from callboard.web.page_context import Times

BEGAN = "At {}, charge began to fail: 3 minutes after version 2.14.0 came."


@pytest.fixture
def url(monkeypatch):
    yield from without_nodes(monkeypatch)


@pytest.fixture
def board(url):
    return Board(url, name="ada")


@pytest.fixture
def now(board):
    return a_bad_night(board.client.store)


def clock(minute):
    return Times("UTC").at(minute * 60_000)


def read(page, tag="main"):
    inner = re.search(rf"(?s)<{tag}\b.*?</{tag}>", page)[0]
    inner = re.sub(r'(?s)<svg.*?</svg>|<span class="vh">.*?</span>|</?b>', "", inner)
    return " ".join(unescape(re.sub("<[^>]+>", " ", inner)).split())


def headline(board, **query):
    return re.sub(r"^On \w{3} \d+ \w{3},", "At", read(board.page("changes", **query), "h1"))  # around midnight


def button(page, label):
    """Return the data that the button's form sends."""
    (form,) = [one for one in re.findall(r"(?s)<form.*?</form>", page) if f">{label}</button>" in one]
    return {name: unescape(value) for name, value in re.findall(r'name="(\w+)" value="([^"]*)"', form)}


@pytest.mark.ci
def test_page_shows_an_anomaly_and_the_changes_before_it(board, now):
    page = board.page("changes")
    text = read(page)
    assert headline(board) == BEGAN.format(clock(now - 15))
    assert (
        "900 of 3,150 runs failed (29 %) with TimeoutError; a run took 23 times as long as yesterday at this hour. "
        "4,950 waited; 330 more each minute."
    ) in text
    expected = [
        "% against yesterday",
        "0.4 s yesterday",
        "grows by 330 a minute",
        "mail_receipt and import_rows",
        "as yesterday",
        "Version 2.14.0 came on pg-1 was 2.13.2, since",
        "3 minutes before it began. Only jobs that ran there fail.",
        "grace limited the key stripe to 60 in 10 s was 30 in 10 s, since",
        "pg-2 leads pg-1 led, since",
    ]
    assert re.search(".*".join(map(re.escape, expected)), text), text
    assert page.count('class="ghost"') == 4


@pytest.mark.slow
def test_each_span_comes_to_the_same_minute_and_a_calm_one_says_so(board, now):
    pasts.fold_all(board.client.store)
    for span in ("hour", "day", "week"):
        assert (
            headline(board, span=span)
            == headline(board, span=span, at=(now - 4) * 60_000)
            == BEGAN.format(clock(now - 15))
        )
    assert "dotted: the week before" in board.page("changes", span="week")
    assert headline(board, at=(now - 30) * 60_000) == f"At {clock(now - 30)}, nothing began to go wrong."
    old = board.page("changes", at=(now - 3 * DAY) * 60_000, span="hour")
    assert "No node recorded statistics for" in old
    assert "Version 2.13.2 came" in read(old)
    assert ">Hour<" not in old


@pytest.mark.parametrize(
    ("at", "status"),
    [
        ("14:05", 400),
        ("2026-03-01T14:05", 400),
        (EVIL, 400),
        ("-1", 400),
        ("0", 404),
        ("9" * 15, 200),
        ("9999-12-31T23:59-23:00", 200),
    ],
)
def test_a_wrong_minute_is_refused(board, at, status):
    assert board.http.get("/changes", params={"at": at, "span": EVIL}).status_code == status


@pytest.mark.ci
@pytest.mark.usefixtures("now")
def test_limit_is_undone_once_and_only_with_the_role(board, url):
    sent = button(board.page("changes"), "Set it back to 30 in 10 s…")
    reader = Board(url, "read")
    assert "<button" not in reader.page("changes").partition("<main")[2]
    assert reader.give(**sent, sure="yes").status_code == 403
    assert board.give(**sent, sure="yes").status_code == 303
    assert [row.limit for row in read_key_limits(board.client.store)] == [KeyLimit(None, 30, 10.0)]
    assert "ada limited the key stripe to 30 in 10 s was 60 in 10 s" in read(board.page("changes"))
    board.client.limit_key("stripe", running=1)
    late = board.give(**sent, sure="yes")
    assert (late.status_code, "no longer as that change left it" in late.text) == (409, True)


@pytest.mark.parametrize(
    "change",
    [
        "[" * 20_000,
        "{}",
        '["Melt", "q", {}, {}]',
        '["Scale", "q", {"queue": "q"}, {"queue": 1}]',
        json.dumps(["PurgeQueue", "q", {"queue": "q"}, {"queue": "q"}]),
        json.dumps(["SetPaused", "q", {"queue": "q", "paused": False}, {"queue": "other", "paused": True}]),
    ],
    ids=["deep", "no list", "no order", "wrong fields", "needs another role", "another queue"],
)
def test_only_a_setting_can_be_undone(board, change):
    assert board.give("set-back", change=change, sure="yes").status_code in {400, 409}
    assert not read_changes(board.client.store).changes


def test_pause_and_stop_are_undone_and_redone(board):
    client = board.client
    client.pause("exports")
    client.stop_key("stripe", until=600, reason="503")
    assert "stopped the key stripe: 503" in read(board.page("changes"))
    for labels, held in (
        (("Resume exports…", "Start stripe again…"), False),
        (("Pause exports again…", "Stop stripe as before…"), True),
    ):
        for label in labels:
            assert board.give(**button(board.page("changes"), label), sure="yes").status_code == 303
        assert (client.store.counts(["exports"])[0].paused, bool(client.stopped_keys())) == (held, held)


def test_the_new_nodes_are_drained_but_not_the_last_ones_unasked(board, now):
    store, sent = board.client.store, button(board.page("changes"), "Drain the new nodes…")
    assert "app 2.14.0" in board.page("nodes")
    assert "version 2.14.0 nothing new: pg-1? What they run goes on. 1 other node gets" in board.give(**sent).text
    record_version(Earlier(store, now, 1), Started("boot-pg-2", "pg-2", "app:shop", "2.14.0"), [])
    assert board.give(**sent, sure="yes").status_code == 409
    record_version(Earlier(store, now, 1), Started("boot-pg-2", "pg-2", "app:shop", "2.13.2"), [])
    assert board.give(**sent, sure="yes").status_code == 303
    assert [view.info.node for view in store.sessions() if view.draining] == ["pg-1"]


def test_queue_page_names_who_paused_it_after_many_commands(board, now):
    for slots in range(9):
        carry_out(Earlier(board.client.store, now, 20 - slots), Scale("exports", slots), by="autoscaler")
    text = read(board.page("queue", name="exports"))
    assert "linus paused it" in text
    assert text.count("autoscaler set it to") == 5


@pytest.mark.ci
def test_each_axis_has_the_marks_and_names_stay_text(board, now):
    store = board.client.store
    carry_out(Earlier(store, now, 50), SetKeyLimit(EVIL, 1), by=EVIL)
    store.apply_changes([Change([Put(CHANGE, "damaged", b"\xc1", "orders", from_now=True)])])
    for path in ("", "queue", "nodes", "changes"):
        page = board.page(path)
        assert re.search(r'changes\?at=[^"]*" class="mark (deploy|cause)">.*?>deploy 2.14.0<', page), path
        assert re.search(r">&lt;script[^<]*…</text>", page), path
        assert "<script>alert" not in page
    assert "Changes that can&#39;t be read are left out: 1." in page
