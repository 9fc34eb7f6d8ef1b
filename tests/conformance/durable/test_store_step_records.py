"""A job's steps on its page and in `callboard job`."""

import json
import re
from contextlib import suppress

import pytest
from click.testing import CliRunner
from durable_rig import Days
from webkit import EVIL, Board, without_nodes

import callboard
from callboard.cli import job as command
from callboard.cli.main import cli
from callboard.web import waterfall
from callboard.web.access import Role

pytestmark = pytest.mark.ci

ACCOUNT = {"owner": f"Lovelace{EVIL}", "iban": "DE89", "token": "hunter2"}


@callboard.job(name="waterfall.pay", record_arguments=True, max_attempts=1)
def pay():
    job = callboard.current_job()
    job.step(EVIL, lambda account: account, ACCOUNT)
    job.step("large", lambda: "x" * 70_000 + "the end")
    with suppress(ValueError):
        job.step("guess", float, ACCOUNT["owner"])
    job.step("parse", json.loads, "{")


@pytest.fixture
def board(rig, monkeypatch):
    def make(*role, **options):
        made = Board(address, *role, **options)
        made.client._target.queue = runner.queue
        return made

    monkeypatch.setattr(callboard.Client, "events", lambda *_, **__: iter(()))
    runner = Days(rig)
    runner.queue.push(pay.bind(), id="j")
    runner.work()
    for address in without_nodes(monkeypatch):  # noqa: B007 - `make` uses it
        yield make


def test_page_masks_and_escapes_values_folds_frames_and_hides_both_by_role(board):
    page = board(masks=["iban"]).page("job", id="j")
    assert [text for text in ("Lovelace", "DE89", "hunter2", "<script>alert") if text in page] == ["Lovelace"]
    assert re.search(r"<details><summary>\d+ library frames</summary><pre>[^<]*decoder.py", page)
    hidden = board("read", seeing=Role.OPERATE).page("job", id="j", step=EVIL)
    assert [text for text in ("Lovelace", "DE89", "decoder.py&#34;", "1: ValueError") if text in hidden] == [
        "1: ValueError"
    ]


@pytest.mark.slow
def test_large_result_is_read_only_for_the_chosen_step(board):
    assert ["xthe end" in board().page("job", id="j", step=step) for step in ("", "large")] == [False, True]


@pytest.mark.slow
def test_long_run_is_shown_in_pages(board, monkeypatch):
    monkeypatch.setattr(waterfall, "ROWS_MAX", 1)
    pages, queries = board(), [{}, {"rows": "3"}, {"step": "large"}, {"rows": "-1"}, {"rows": "errors"}]
    assert [re.findall("</i><b>(.*?)</b>", pages.page("job", id="j", **query)) for query in queries] == [
        ["parse"],
        ["guess"],
        ["large"],
        ["parse"],
        ["parse"],
    ]


@pytest.mark.commit("sealed")
def test_command_prints_the_records(board, monkeypatch):
    monkeypatch.setattr(command, "client_of", lambda _: board().client)
    text, data = (
        CliRunner().invoke(cli, ["job", "j", *flags], catch_exceptions=False).stdout for flags in ([], ["--json"])
    )
    first, *_, last = json.loads(data)["steps"]
    assert first["result"] == first["arguments"]["account"] == ACCOUNT | {"token": "***"}
    assert (last["state"], last["errors"][0]["kind"]) == ("failed", "JSONDecodeError")
    assert all(part in text for part in ('returned {"owner": "Lovelace', "attempt 1: ValueError", "a large result"))
    assert "hunter2" not in text
