"""The hour, day and week views on two weeks of stored history, and their comparison with the time before."""

from __future__ import annotations

import re

import pasts
import pytest
from changekit import DAY
from numberskit import read
from webkit import Board

import callboard
from callboard.core.monitoring.stored_periods import LATE_MINUTES

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def board(tmp_path_factory):
    """`charge` has run twice as often today as on all days before, `report` only last week, `import` only this week."""
    url = f"sqlite:///{tmp_path_factory.mktemp('history')}/jobs.db"
    callboard.connect(url).stats()
    board = Board(url, name="ada")
    store = board.client.store
    now = store.store_now_ms() // 60_000
    entries = []
    for ago in range(LATE_MINUTES, 14 * DAY, 5):
        jobs = [("pay", "charge", 200 if ago < DAY - 30 else 100, 0.5)]
        jobs += [("night", "report", 10, 1.0)] if ago > 8 * DAY else []
        jobs += [("files", "import", 10, 1.0)] if 2 * DAY < ago < 6 * DAY else []
        entries.append(pasts.pools_minute(now - ago, jobs))
    pasts.write(store, entries)
    pasts.fold_all(store)
    yield board
    board.client.close()


@pytest.mark.parametrize(
    ("span", "rows"),
    [
        ("hour", [r"charge .* 100 % 200 0.5 s twice as many as yesterday"]),
        ("day", [r"charge .* 100 % 19\d 0.5 s twice as many as yesterday"]),
        (
            "week",
            [
                r"charge .* 91 % 11\d 0.5 s as the week before",
                r"import .* none the week before",
                r"report .* none, unlike the week before",
            ],
        ),
    ],
)
def test_job_types_has_the_jobs_of_its_span_against_the_span_before(board, span, rows):
    table = re.search(r"(?s)<tbody>.*</tbody>", board.page("job-types", span=span))[0]
    found = [read(row, "tr") for row in re.findall(r"(?s)<tr.*?</tr>", table)]
    assert len(found) == len(rows), found
    assert all(re.fullmatch(wanted, row) for wanted, row in zip(rows, found, strict=True)), found


@pytest.mark.parametrize(
    ("span", "before", "runs"),
    [("hour", "yesterday", 12 * 200), ("day", "yesterday", 288 * 200), ("week", "the week before", 242_000)],
)
def test_changes_sums_its_span_and_compares_its_end_with_the_time_before(board, span, before, runs):
    text = read(board.page("changes", span=span), "main")
    assert f"Finished a minute 200 +100 % against {before}" in text
    assert int(re.search(r"([\d,]+) runs ended", text)[1].replace(",", "")) == pytest.approx(runs, rel=0.1)
