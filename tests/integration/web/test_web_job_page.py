"""The summary at the top of a job's page, and its table of runs."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta

import pytest
from numberskit import MadeUp, read
from webkit import Board, without_nodes

import callboard
from callboard.core.monitoring.versions import Started, record_version


@callboard.job(name="job_page.remind")
def remind():
    pass


@pytest.fixture
def url(monkeypatch):
    yield from without_nodes(monkeypatch)


@pytest.fixture
def board(url):
    return Board(url, name="ada")


@pytest.fixture
def node(board):
    return MadeUp(board.client.store, "emails")


def summary(page):
    return read(page, 'section class="sheet summary')


def test_failed_job_begins_with_name_state_id_queue_attempt_dates_error_and_actions(board, node):
    node.fail("emails", 1, "Boom")
    page = board.page("job", id="j000000")
    assert read(page, "h1") == "charge"
    time = r"(\w+ \d+ \w+, )?\d\d:\d\d:\d\d [\d.]+ m?s ago"
    assert re.fullmatch(
        rf"charge failed .* ID j000000 Queue emails Attempt 1 of 1 Pushed {time} Failed {time} Boom .* Retry Forget.*",
        summary(page),
    )


@pytest.mark.parametrize(("days", "form"), [(3, "%b, %H:%M:%S"), (400, "%b %Y, %H:%M:%S")])
def test_due_time_on_another_day_has_its_date(board, days, form):
    due = (datetime.now(UTC) + timedelta(days=days)).replace(microsecond=0)
    job_id = board.client.queue.push(remind.bind(), eta=due)
    text = summary(board.page("job", id=job_id))
    assert f"Due {due:%a} {due.day} {due:{form}} in {days} days" in text
    assert "Attempt none yet" in text


def test_deploy_during_a_jobs_life_stands_between_its_runs(board, node, monkeypatch):
    def later_by_a_minute():
        monkeypatch.setattr(node.store, "_now_ms", lambda now_ms=node.store._now_ms: now_ms() + 60_000)

    record_version(node.store, Started("boot-1", "n1", "app:shop", "1.0"), [])
    later_by_a_minute()
    node.fail("emails", 1, "Boom")
    later_by_a_minute()
    record_version(node.store, Started("boot-2", "n1", "app:shop", "2.0"), [])
    later_by_a_minute()
    node.store.retry_failed("j000000", None)
    node.end("emails", 1)
    runs = read(board.page("job", id="j000000"), 'section id="runs"')
    assert re.search(r"1 on n1 failed .* Deploy .*2\.0.* 2 on n1 completed", runs)
    assert runs.count("Deploy") == 1


def test_only_commands_on_a_jobs_own_queue_stand_among_its_runs(board, node):
    node.push("emails", 1)
    for queue in ("emails", "imports"):
        board.give("pause", queue=queue, sure="yes")
    runs = read(board.page("job", id="j000000"), 'section id="runs"')
    assert re.findall(r"Command .*? paused (\w+)", runs) == ["emails"]
