"""An option that selects has one value, or the command does not begin."""

from __future__ import annotations

import shlex

import pytest

import callboard
from callboard.cli.main import run


@pytest.fixture(autouse=True)
def no_store(tmp_path, monkeypatch):
    monkeypatch.setenv("CALLBOARD_STORE", f"sqlite:///{tmp_path}/none.db")


@pytest.mark.parametrize(("command", "message"), [
    ("cancel --all --version ''", "not empty"), ("cancel --all --tag a --tag=b", "--tag takes one value"),
    ("fork --all --job a --job ' '", "not empty"), ("rerun a --from b --from c", "--from takes one value"),
    ("failed flush --queue a --queue b", "--queue takes one value"), ("purge q --tenant=", "not empty"),
    ("erase --tenant a --tenant b -y", "--tenant takes one value"), ("retention --failed 6M", "minutes or months"),
    ("retention --state 1d --key a --key b", "--key takes one value")])
def test_ambiguous_option_is_refused(command, message, capsys):
    assert run(shlex.split(command)) == 2
    assert message in capsys.readouterr().err


def test_repeated_ids_and_equal_values_are_accepted(capsys):
    run(shlex.split("cancel --all --job a --job b --tag c --tag c"))
    assert "no store yet" in capsys.readouterr().err


def test_duration_that_may_mean_months_gets_a_warning(capsys):
    run(shlex.split("changes --since 6M"))
    assert "taken as minutes" in capsys.readouterr().err


@pytest.mark.parametrize(("flags", "answer", "failed_s"), [
    ("--failed 1d", False, 172_800), ("--failed 1d", True, 86_400), ("--failed 1d --yes", False, 86_400),
    ("--failed 1d --dry-run", True, 172_800), ("--failed 3d", False, 259_200)])
def test_shorter_retention_asks_on_a_terminal(flags, answer, failed_s, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.termui.visible_prompt_func", lambda _: "y" if answer else "n")
    with callboard.Client(f"sqlite:///{tmp_path}/none.db") as client:
        client.set_retention(failed=172_800)
        run(["retention", *flags.split()])
        assert client.retention().failed_s == failed_s
    assert ("failed jobs older than 1d: 0 now" in capsys.readouterr().err) == ("1d" in flags)
