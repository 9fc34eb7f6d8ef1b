"""`callboard erase`."""

from __future__ import annotations

import json

import pytest
from clikit import Place
from kit import eventually

import callboard
from callboard.cli.main import run


@callboard.job(name="erased.idle")
def idle(text):
    del text


@pytest.fixture
def queue(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CALLBOARD_STORE", url := f"sqlite:///{tmp_path}/jobs.db")
    (found := callboard.connect(url)).push(idle.bind("acme"), tenant="acme")
    yield found
    found.close()


@pytest.mark.parametrize(
    ("flags", "code", "text"),
    [
        (["--tenant", "acme"], 2, "confirm with --yes"),
        (["--tenant", "acme", "--dry-run", "--yes"], 0, "1 live job"),
        (["--yes"], 2, "exactly one"),
        (["--tenant", "acme", "--tag", "a", "--yes"], 2, "exactly one"),
        (["--tenant", "", "--yes"], 2, "not empty"),
        (["--tenant", "*", "--yes"], 0, "erased 0 jobs"),
    ],
)
def test_nothing_goes_without_one_customer_and_a_confirmation(queue, capsys, flags, code, text):
    assert run(["erase", *flags]) == code
    assert text in "".join(capsys.readouterr())
    assert len(queue.jobs()) == 1


@pytest.mark.usefixtures("queue")
def test_erasure_is_audited_and_leaves_no_name_in_the_file(capsys, tmp_path):
    assert run(["erase", "--tenant", "acme", "--yes", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["jobs"] == {"waiting": 1}
    assert run(["changes"]) == 0
    assert "erased a customer's data, with 1 job" in " ".join(capsys.readouterr().out.split())
    assert [name for name in ("jobs.db", "jobs.db-wal") if b"acme" in (tmp_path / name).read_bytes()] == []


@pytest.mark.slow
def test_running_job_is_stopped_and_erased(tmp_path):
    place = Place(tmp_path)
    with place.node(), place.client as client:
        job_id = place.push("wait_for", "--arg", "path=never", "--tenant", "acme")
        eventually(lambda: client.store.job(job_id).started_ms, 20, "the job starts")
        assert "erased 1 job: 1 running" in place.ok("erase", "--tenant", "acme", "--yes")
        assert client.store.job(job_id) is None
