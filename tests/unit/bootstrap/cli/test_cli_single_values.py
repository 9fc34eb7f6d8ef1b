"""An option that selects has one value, or a command that changes something does not begin."""

from __future__ import annotations

import io
import shlex

import pytest

import callboard
from callboard.cli.main import run


@callboard.job(name="single_values.mail")
def mail() -> None: ...


@pytest.fixture(autouse=True)
def no_store(tmp_path, monkeypatch):
    monkeypatch.setenv("CALLBOARD_STORE", f"sqlite:///{tmp_path}/none.db")


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("cancel --all --version ''", "not empty"),
        ("cancel --all --tag a --tag=b", "--tag takes one value"),
        ("fork --all --job a --job ' '", "not empty"),
        ("rerun a --from b --from c", "--from takes one value"),
        ("failed flush --queue a --queue b", "--queue takes one value"),
        ("purge q --tenant=", "not empty"),
        ("erase --tenant a --tenant b -y", "--tenant takes one value"),
        ("retention --failed 6M", "minutes or months"),
        ("retention --state 1d --key a --key b", "--key takes one value"),
    ],
)
def test_ambiguous_option_is_refused(command, message, capsys):
    assert run(shlex.split(command)) == 2
    assert message in capsys.readouterr().err


def test_repeated_ids_and_equal_values_are_accepted(capsys):
    run(shlex.split("cancel --all --job a --job b --tag c --tag c"))
    assert "no store yet" in capsys.readouterr().err


def test_duration_that_may_mean_months_gets_a_warning(capsys):
    run(shlex.split("changes --since 6M"))
    assert "taken as minutes" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("command", "found", "warning"),
    [
        ("jobs --version ''", 1, "not empty"),
        ("jobs --queue a --queue default", 1, "--queue takes one value"),
        ("jobs --since 30M", 1, "minutes or months"),
        ("jobs --step a --result 'who=Smith, J'", 0, "not one value"),
        ("failed list --queue ''", 0, "not empty"),
        ("changes --about ''", 0, "not empty"),
    ],
)
def test_read_only_warns_of_an_ambiguous_option(command, found, warning, capsys):
    with callboard.connect() as queue:
        job_id = queue.push(mail.bind())
    assert run([*shlex.split(command), "--json"]) == 0
    out, err = capsys.readouterr()
    assert (job_id in out, err.count(warning)) == (found, 1)


def test_empty_queue_selects_all_for_a_read_and_is_refused_for_a_change():
    with callboard.connect() as queue:
        ids = {queue.push(mail.bind()), queue.push(mail.bind(), queue="slow")}
        assert {job.id for job in queue.jobs(queue="")} == ids
        assert [job.queue for job in queue.named("slow").jobs(queue="")] == ["slow"]
        with pytest.raises(callboard.InvalidArgument, match="queue is empty"):
            queue.cancel_all(queue="")


@pytest.mark.parametrize(
    ("flags", "answer", "failed_s"),
    [
        ("--failed 1d", "n\n", 172_800),
        ("--failed 1d", "\n", 172_800),
        ("--failed 1d", "y\n", 86_400),
        ("--failed 1d", "", 172_800),
        ("--failed 1d", None, 172_800),
        ("--failed 1d --yes", None, 86_400),
        ("--failed 1d --dry-run", "y\n", 172_800),
        ("--failed 3d", None, 259_200),
    ],
)
def test_shorter_retention_needs_a_yes(flags, answer, failed_s, tmp_path, monkeypatch, capsys):
    """Without an answer, there is no terminal."""
    monkeypatch.setattr("sys.stdin", keyboard := io.StringIO(answer))
    monkeypatch.setattr(keyboard, "isatty", lambda: answer is not None)
    with callboard.Client(f"sqlite:///{tmp_path}/none.db") as client:
        client.set_retention(failed=172_800)
        code = run(["retention", *flags.split()])
        assert client.retention().failed_s == failed_s
    assert bool(code) == (failed_s == 172_800 and "--dry-run" not in flags)
    assert ("failed jobs older than 1d: 0 now" in capsys.readouterr().err) == ("1d" in flags)
