"""The overview's headline: what is wrong, and since which deploy."""

from __future__ import annotations

import re

import pasts
import pytest
from changekit import Earlier
from numberskit import MadeUp, read
from webkit import Board, without_nodes

from callboard.core.monitoring.minutes import record_minute
from callboard.core.monitoring.throughput import failing_since, minute_runs
from callboard.core.monitoring.versions import Started, record_version
from callboard.core.records import OutcomeKind


@pytest.fixture
def board(monkeypatch):
    for url in without_nodes(monkeypatch):
        yield Board(url, name="ada")


@pytest.fixture
def node(board):
    return MadeUp(board.client.store, "charges")


def runs(minute, *, fails):
    return pasts.pools_minute(
        minute, [("charges", "charge", 0, 0.1, 9, "KeyError") if fails else ("charges", "charge", 9, 0.1)]
    )


def deploy(store, now, **minutes_ago):
    for version, ago in minutes_ago.items():
        record_version(Earlier(store, now, ago), Started(f"boot-{version}", "n1", "app:shop", version), [])


@pytest.mark.parametrize(
    ("deployed_ago", "headline"),
    [(10, "after deploy v2"), (2, "at .*"), (400, "at .*")],
    ids=["before", "after", "old"],
)
def test_headline_names_only_a_deploy_that_shortly_preceded_the_failures(board, node, deployed_ago, headline):
    now = node.store.store_now_ms() // 60_000
    pasts.write(node.store, [runs(now - ago, fails=ago <= 8) for ago in range(30)])
    deploy(node.store, now, v1=900, v2=deployed_ago)
    node.fail("charges", 3, "KeyError")
    page = board.page()
    assert re.fullmatch(f"charge began to fail {headline}\\.", read(page, "h1"))
    assert read(page, 'tbody class="wants"').startswith("3 charge failed KeyError")


def test_failing_runs_need_attention_while_their_jobs_have_attempts_left(board, node):
    tally = pasts.WorkTally()
    tally.count("charges", "charge", OutcomeKind.RETRY, 7)
    into_minute_ms = node.store.store_now_ms() % 60_000  # a report goes to the nearest minute, which may be the next
    record_minute(node.store, "pool", into_minute_ms, tally.report("n1", "charges", 2, 60.0))
    assert "charge keeps failing 7 of 7 recent runs failed" in read(board.page())


@pytest.mark.parametrize(
    ("minutes", "first"), [("..x.xx", 4), (".x x..", 1), ("  xx", 2), ("xxx", None), ("...", None), (".x......", None)]
)
def test_a_series_of_failures_begins_after_the_last_good_minute(minutes, first):
    entries = {at: [] if one == " " else [runs(at, fails=one == "x")] for at, one in enumerate(minutes)}
    assert failing_since({at: minute_runs(some) for at, some in entries.items()}, "charge", len(minutes) - 1) == first
