"""examples/approval, nightly and crawl; with CALLBOARD_FAULTS=full at their full sizes."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import examplekit
import pytest
from clikit import Place
from examplekit import run_with_node
from kit import eventually

if TYPE_CHECKING:
    from pathlib import Path

FULL = os.environ.get("CALLBOARD_FAULTS", "") == "full"
pytestmark = [pytest.mark.slow, pytest.mark.timeout(900 if FULL else 200)]


@pytest.fixture(autouse=True)
def time_for_all(monkeypatch: pytest.MonkeyPatch):
    if FULL:
        monkeypatch.setattr(examplekit, "RUN_S", 800.0)


def test_claims_are_paid_refused_or_not_answered_and_each_step_is_done_once(tmp_path: Path):
    claims = 1_000 if FULL else 3
    output = run_with_node("approval", tmp_path, "--work", str(tmp_path), "--claims", str(claims), "--wait", "1")
    assert "person 0: paid\nperson 1: refused\nperson 2: nobody answered\n" in output
    book = (tmp_path / "book.txt").read_text().splitlines()
    assert len(book) == len(set(book)) == 2 * claims
    assert [line for line in book if "person 0" in line] == [
        "asked the chief about person 0's 20 euros",
        "paid person 0 20 euros",
    ]


def test_the_night_goes_on_without_one_of_50_parts_and_is_done_again_once_that_is_mended(tmp_path: Path):
    output = run_with_node("nightly", tmp_path, "--work", str(tmp_path), "--parts", "50")
    cents = sum(number + 100 for number in range(1, 50))
    assert "shops: 49 of 50 done, 1 failed" in output
    assert f"the report: {cents:,} cents" in output
    flow_id = output.partition("workflow ")[2].split()[0]
    (tmp_path / "shop-0.txt").write_text("7")
    place = Place(tmp_path)
    wrong = place.run("rerun", flow_id, "shop")
    assert (wrong.code > 0, "'shop'" in wrong.err) == (True, True)
    assert "will run again" in place.ok("rerun", flow_id, "shops")
    with place.node("--executor", "thread", app="jobs"):
        eventually(lambda: (tmp_path / "report.txt").read_text() == f"{cents + 7:,} cents\n", 60, "the new report")


def test_the_night_is_reported_also_when_too_many_parts_fail(tmp_path: Path):
    output = run_with_node("nightly", tmp_path, "--work", str(tmp_path), "--parts", "4", "--broken", "3", code=1)
    assert "the report: there is no sum tonight" in output


def test_each_found_page_is_fetched_once_though_some_are_refused_first(tmp_path: Path):
    pages = 10_000 if FULL else 120
    output = run_with_node("crawl", tmp_path, "--pages", str(pages))
    assert f"{4 * pages:,} words on {pages:,} pages" in output
    assert f"served {pages:,} pages in {pages:,} answers, and refused {-(-pages // 500)} with 429" in output
