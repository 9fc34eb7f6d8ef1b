"""`callboard stream`, `callboard state`, and the stream on the board, on a store that the test writes."""

from __future__ import annotations

import json
from html import unescape

import pytest
from webkit import EVIL, Board

import callboard
from callboard.cli.main import run
from callboard.core.durable import state, streams
from callboard.core.kv.kinds import STATE
from callboard.core.kv.values import Change, Put
from callboard.core.records import Token
from callboard.web.access import Role

OLD, NEW = "o" * 20 + "0123456789abcdef", "n" * 20 + "0123456789abcdef"
ROLLBACK = object()


@callboard.job(name="streamed.idle")
def idle():
    pass


class Stream:
    def __init__(self, queue):
        self.queue, self.id, self.head = queue, queue.push(idle.bind()), streams.Head()

    def add(self, step, *values):
        entries = [streams.Entry(step, None) if one is ROLLBACK else streams.entry_of(step, one) for one in values]
        chunks = streams.append(self.head, entries, Token(1, 1), lambda _: False)
        self.head = chunks[-1].head
        self.queue.store.apply_changes(
            [Change(streams.put_chunks((self.id, Token(1, 1)), chunks, 0).writes, owner=self.id)]
        )

    def shown(self, board):
        board.site._reads.renew()
        return board.page("job", id=self.id).partition('<section id="stream">')[2].partition("</section>")[0]


@pytest.fixture
def url(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CALLBOARD_STORE", found := f"sqlite:///{tmp_path}/jobs.db")
    yield found
    callboard.connect(found).close()


@pytest.fixture
def stream(url):
    return Stream(callboard.connect(url))


@pytest.fixture
def command(url, capsys):
    def printed(*words, code=0):
        assert run([*words, "--store", url]) == code
        return capsys.readouterr()

    return printed


def save(url, states):
    with callboard.connect(url) as queue:
        queue.store.apply_changes(
            [Change([Put(STATE, key, state.encode_state(key, one)) for key, one in states.items()])]
        )


def test_stream_joins_text_and_escapes_control_characters(stream, command):
    stream.add("a", "Half", ROLLBACK, "One ", {"text": "two\x1b[2J"}, {"text": "x", "n": 1}, "end")
    stream.add(None, "next")
    out, err = command("stream", stream.id, "--no-follow")
    assert out.splitlines() == ["Half", r"One two\x1b[2J", '{"text": "x", "n": 1}', "end", "next"]
    assert "rolled back: the pieces of step 'a'" in err


def test_stream_resumes_and_fails_with_its_job(stream, command):
    stream.add("a", 1, 2)
    first, second = command("stream", stream.id, "--json", "--no-follow").out.splitlines()
    stream.queue.cancel(stream.id)
    out, err = command("stream", stream.id, "--json", "--after", json.loads(first)["id"], code=1)
    assert (out.strip(), json.loads(out)["value"]) == (second, 2)
    assert "cancelled" in err
    assert "nobody" in command("stream", "nobody", code=1).err


@pytest.mark.ci
def test_the_board_follows_a_stream_as_text_without_secrets(url, stream):
    board = Board(url, masks=["iban"])
    assert stream.shown(board) == ""
    stream.add(EVIL, "Half", {"text": EVIL})
    stream.add("ask", {"args": [{"iban": "DE02", "password": "hunter2", "order": 17}]})
    assert "<script" not in stream.shown(board)
    assert f"Half{EVIL}" in unescape(stream.shown(board))
    stream.add(EVIL, ROLLBACK, "Whole")
    shown = unescape(stream.shown(board))
    assert "<pre>Whole</pre>" in shown
    assert '{"iban": "***", "password": "***", "order": 17}' in shown
    assert "Whole" not in Board(url, "read", seeing=Role.OPERATE).page("job", id=stream.id)


def test_the_board_shows_the_end_of_a_long_stream_and_starts_over_after_a_rerun(url, stream):
    board = Board(url)
    stream.add("a", "FIRST", *["x" * 10_000] * 300, "LAST")
    assert "still being read" in stream.shown(board)
    shown = stream.shown(board)
    assert ("FIRST" in shown, "LAST" in shown, "Only its end" in shown) == (False, True, True)
    assert len(shown) < 31_000
    stream.head = streams.Head()
    stream.add("a", "anew")
    assert "<pre>anew</pre>" in stream.shown(board)


def test_states_are_listed_shown_and_forgotten_on_the_record(url, command):
    save(url, {"account:7": {"cents": 5}, "account:1": {"cents": 1}, "chat:1": {"log": b"\xff"}})
    assert [one["key"] for one in json.loads(command("state", "list", "acc", "--json").out)] == [
        "account:1",
        "account:7",
    ]
    assert json.loads(command("state", "show", "account:7").out) == {"cents": 5}
    assert "log" in command("state", "show", "chat:1").out
    command("state", "forget", "account:7", "--yes")
    assert "has no state" in command("state", "forget", "account:7", "--yes", code=1).err
    assert "has no state" in command("state", "show", "account:7", code=1).err
    assert command("state", "list").out.split()[2::2] == ["account:1", "chat:1"]
    assert command("changes").out.count("forgot the state of account:7") == 1
    assert "forgot the state of" in Board(url).page("changes")


def test_reseal_moves_states_to_the_new_key_and_spares_what_it_cannot_open(url, command, monkeypatch):
    def use(keys):
        callboard.connect(url).close()
        monkeypatch.setenv("CALLBOARD_PAYLOAD_KEY", keys)

    callboard.connect(url).close()
    assert "is not set" in command("state", "reseal", code=2).err
    use(OLD)
    save(url, {"account:7": {"cents": 5}})
    use(NEW)
    assert "unreadable" in command("state", "list").out
    assert "account:7" in command("state", "reseal", code=1).err
    use(f"{NEW},{OLD}")
    assert command("state", "reseal").out == "resealed 1 state\n"
    use(NEW)
    assert json.loads(command("state", "show", "account:7").out) == {"cents": 5}
