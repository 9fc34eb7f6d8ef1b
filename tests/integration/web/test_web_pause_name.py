"""The dashboard pauses and resumes the jobs of one name."""

from __future__ import annotations

import pytest
from webkit import Board, without_nodes

from callboard.core.leader.circuit_breaker import Evidence, opened
from callboard.core.leader.stored_holds import read_held_names, update_holds


@pytest.fixture
def url(monkeypatch):
    yield from without_nodes(monkeypatch)


@pytest.mark.ci
def test_a_name_is_paused_listed_and_resumed(url):
    board, reader = Board(url), Board(url, "read")
    assert reader.give("pause-name", name="send_mail").status_code == 403
    board.confirm("pause-name", name="send_mail")
    assert "send_mail jobs are paused" in board.page("job-types")
    assert "resume-name" in board.page("job-types")
    assert "resume-name" not in reader.page("job-types")
    assert "paused the jobs named send_mail" in board.page("changes")
    board.confirm("resume-name", name="send_mail")
    assert read_held_names(board.client.store) == ()


@pytest.mark.ci
def test_held_retries_are_listed_and_released(url):
    board = Board(url)
    seen = Evidence(None, 0, "OSError")
    update_holds(board.client.store, lambda holds, now_ms: holds._replace(breakers={"sync": opened(seen, 0, now_ms)}))
    assert "sync jobs keep failing with OSError" in board.page("job-types")
    board.confirm("resume-name", name="sync")
    assert read_held_names(board.client.store) == ()
