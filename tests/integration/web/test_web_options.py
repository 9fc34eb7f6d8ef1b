"""Each option that travels with a job is shown and survives an edit, and a held unique key is reported."""

from __future__ import annotations

import pytest
from click.testing import CliRunner
from webkit import Board

import callboard
from callboard.cli.main import cli
from callboard.core.body import read_body
from callboard.core.definitions.options import CARRIED

SAMPLES = {
    "name": "sample-7",
    "key": "sample-7",
    "words": ["sample-7"],
    "pairs": {"a": "sample-7"},
    "flag": True,
    "whole": 17,
    "seconds": 17,
}


@callboard.job(name="options.report")
def report() -> None: ...


@pytest.fixture
def queue(tmp_path):
    queue = callboard.connect(f"sqlite:///{tmp_path}/jobs.db")
    yield queue
    queue.close()


@pytest.fixture
def board(queue):
    board = Board(queue.url)
    with board.client:
        yield board


@pytest.mark.ci
@pytest.mark.parametrize("option", CARRIED, ids=lambda option: option.name)
def test_option_is_shown_and_kept_by_an_edit(queue, board, option):
    value = SAMPLES[option.kind]
    text = str(value) if isinstance(value, int) else "sample-7"
    job_id = queue.push(report.bind(), **{option.name: value})
    queue.cancel(job_id)
    assert text in board.page("job", id=job_id)
    assert text in CliRunner().invoke(cli, ["job", job_id, "--store", queue.url]).output
    board.give("run-edited", job=job_id, drawn="1", sure="yes")
    edited, _ = queue.jobs()
    assert text in str(read_body(queue.store.job(edited.id).body).options[option.field])


def test_running_an_entry_whose_unique_key_is_held_names_the_holder(queue, board):
    with callboard.Scheduler(queue) as scheduler:
        scheduler.add(report.bind(), "@yearly", name="report", unique="report")
    holder = board.client.run_entry("report")
    assert board.client.run_entry("report") == holder
    command = CliRunner().invoke(cli, ["schedule", "run", "report", "--store", queue.url])
    assert command.output.split()[-1] == holder
    for text in (command.output, board.give("run", entry="report", sure="yes").text):
        assert f"was pushed: job {holder} holds" in text
    assert [job.id for job in queue.jobs()] == [holder]
