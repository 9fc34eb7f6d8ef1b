"""Keys on the page Work: their waiting jobs, their commands, and undoing each."""

from __future__ import annotations

import re
from html import unescape

import pytest
from pasts import keys_minute, write
from webkit import EVIL, Board, body, without_nodes

from callboard.core.limits.stored_admission import read_key_limits
from callboard.core.monitoring.forecast import key_pace
from callboard.core.monitoring.rollups import KeyUse, Rollup
from callboard.core.records import KeyLimit, NewJob
from callboard.core.storage.key_spec import KeySpec, pack_key_spec

ODD = '<b onclick="evil()">&'


@pytest.fixture
def url(monkeypatch):
    yield from without_nodes(monkeypatch)


def call(board, key, jobs, name="charge", queue="pay"):
    key_spec = pack_key_spec(KeySpec(queue, (key,)))
    store = board.client.store
    first = sum(one.delayed for one in store.counts())
    store.push([NewJob(f"j{first + n}", name, queue, body(), gate=key_spec) for n in range(jobs)])


@pytest.fixture
def board(url):
    board = Board(url, name="ada")
    board.client.limit_key("stripe", running=3)
    call(board, "stripe", 30)
    call(board, "stripe", 10, "refund", "back")
    for n in range(12):
        call(board, f"account:{n}", 1 + 4 * (n == 7), "sync")
    return board


def text(page):
    return " ".join(unescape(re.sub(r"<[^>]*>", " ", page)).split())


def give(board, order, **fields):
    """The page that follows."""
    answer = board.give(order, **fields)
    assert answer.status_code == 303, text(answer.text)
    return board.http.get(answer.headers["location"]).text


def press(board, page, label, **typed):
    form = next(one for one in re.findall(r"(?s)<form.*?</form>", page) if f">{label}</button>" in one)
    hidden = {name: unescape(value) for name, value in re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', form)}
    return give(board, **hidden, **typed)


@pytest.mark.ci
def test_each_key_and_prefix_has_a_row(board):
    now = board.client.store.store_now_ms() // 60_000
    write(
        board.client.store,
        [
            keys_minute(now - ago, {"stripe": KeyUse(30, 40 - 4 * ago), "account:*": KeyUse(12, 16 + 4 * ago)})
            for ago in range(1, 9)
        ],
    )
    shown = text(board.page("work"))
    assert "40 jobs wait for stripe." in shown
    assert re.search(r"stripe called by charge and refund 40 for \S+ m?s 0 of 3 grows by 4 a minute Stop…", shown)
    assert re.search(r"one at a time for each of 12 keys; account:7 holds 5 up 16 for \S+ m?s 0 empty at", shown)
    assert re.search(r"charge pay 30 \S+ 0 refund back 10", text(board.page("work", key="stripe")))
    assert re.search(r"5 jobs wait for account:7\..* too early to say", text(board.page("work", key="account:7")))
    assert "No job waits for nothing." in board.page("work", key="nothing")


def test_extending_and_ending_a_stop_can_be_undone(board):
    def stop():
        return board.client.stopped_keys().get("stripe")

    page = press(board, board.page("work", key="stripe"), "Stop stripe", minutes="30", reason="503 from them")
    first = stop()
    assert (round((first.until_ms - first.since_ms) / 60_000), first.by, first.reason) == (30, "ada", "503 from them")
    assert re.search(r"ada stopped it at \S+: 503 from them .* starts again at .* by itself", text(page))
    assert re.search(r"stripe is stopped until [^.]*\. 40 jobs wait\. Undo", text(page))
    later = press(board, board.page("work", key="stripe"), "Change the stop", minutes="60")
    assert stop().until_ms == first.until_ms + 3_600_000
    assert "Undo" not in press(board, later, "Undo")
    assert stop()[:4] == first[:4]
    started = press(board, board.page("work"), "Start now")
    assert (stop(), "stripe starts again." in started) == (None, True)
    press(board, started, "Undo")
    assert stop()[:4] == first[:4]
    press(board, page, "Undo")
    assert (stop(), read_key_limits(board.client.store)[0].limit) == (None, KeyLimit(3))


@pytest.mark.ci
def test_changed_limit_can_be_undone(board):
    for key, had in (("stripe", "3 at once"), ("account:*", "no limit of its own")):
        before = read_key_limits(board.client.store)
        page = press(board, board.page("work", key=key), "Set", running="1,000", rate="9", per_s="60")
        assert f"{key} has 1,000 at once, 9 in 60 s now; it had {had}." in page
        press(board, page, "Undo")
        assert read_key_limits(board.client.store) == before


def test_a_period_that_is_too_short_to_be_used_fully_gives_a_warning(board):
    remedy = "use a period of at least 0.1 s, such as 50 in 1 s"
    assert remedy in press(board, board.page("work", key="stripe"), "Set", rate="1", per_s="0.02")
    assert "Warning" not in press(board, board.page("work", key="stripe"), "Set", rate="5", per_s="0.1")
    with pytest.warns(UserWarning, match=remedy):
        board.client.limit_key("stripe", rate=1, per=0.02)
    assert read_key_limits(board.client.store)[0].limit == KeyLimit(None, 1, 0.02)


@pytest.mark.ci
def test_time_of_day_is_the_next_one_in_the_users_zone(board):
    board.give(
        "stop-key",
        {"sec-fetch-site": "same-origin", "cookie": "callboard_zone=Asia%2FTokyo"},
        key="account:*",
        minutes="15",
        at="9:30",
    )
    stop = board.client.stopped_keys()["account:*"]
    assert (stop.until_ms % 86_400_000, 0 < stop.until_ms - stop.since_ms <= 86_400_000) == (30 * 60_000, True)
    assert "ada stopped all of account:*" in text(board.page("work", key="account:7"))


@pytest.mark.ci
@pytest.mark.parametrize(
    ("order", "fields"),
    [
        ("stop-key", {"key": "stripe"}),
        ("stop-key", {"key": "a*b", "minutes": "5"}),
        ("stop-key", {"key": "stripe", "at": "25:00"}),
        ("stop-key", {"key": "stripe", "until": "5"}),
        ("stop-key", {"key": "stripe", "minutes": "9" * 30}),
        ("limit-key", {"key": "stripe", "running": "-1"}),
        ("limit-key", {"key": "stripe", "rate": "1", "per_s": "nan"}),
        ("start-key", {}),
    ],
)
def test_invalid_input_is_refused_and_changes_nothing(board, order, fields):
    before = read_key_limits(board.client.store)
    assert board.give(order, **fields).status_code == 400
    assert read_key_limits(board.client.store) == before


@pytest.mark.ci
def test_reader_gets_no_buttons_and_user_text_is_escaped(board, url):
    call(board, ODD, 1)
    give(Board(url), "stop-key", key=ODD, minutes="never", reason=EVIL)
    reader = Board(url, "read")
    for query in ({}, {"key": ODD}, {"did": "stop-key", "of": ODD, "was_until": "never", "was_reason": EVIL}):
        page, offered = reader.page("work", **query), board.page("work", **query)
        assert "until further notice" in page
        assert ("/order" in page, "Stop…" in page, "/order" in offered) == (False, False, True)
        assert not re.search("<script>alert|<b onclick", page + offered)
    assert reader.give("start-key", key=ODD).status_code == 403
    assert 'id="toast"' not in board.page("work", did="stop-key", of="stripe"), "it is not stopped"


def test_the_minutes_of_a_stop_do_not_count_once_a_key_goes_on():
    uses = [*(KeyUse(0, 10 * n) for n in range(1, 14)), KeyUse(50, 90), KeyUse(50, 50)]
    assert key_pace("k", [Rollup(keys={"k": use}) for use in uses]) == (50, 10)
