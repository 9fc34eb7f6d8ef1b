"""Hints begin with the program that the user has typed."""

import pytest

from callboard.cli.main import COMMANDS, run
from callboard.cli.output import echo, hint
from callboard.cli.program import as_typed, hints_with
from callboard.cli.tables import table

PROGRAM = "python manage.py callboard"


@pytest.mark.parametrize(
    "text", ["type `{} send 1 paid`", "more: {} jobs --limit 5", "it is stopped ({} key start a)", "see {} --help"]
)
def test_a_command_gets_the_program_once(text):
    with hints_with(PROGRAM, COMMANDS):
        assert as_typed(as_typed(text.format("callboard"))) == text.format(PROGRAM)
    assert as_typed(text.format("callboard")) == text.format("callboard")


@pytest.mark.parametrize(
    "text", ["a callboard job has no delay()", "callboard web: http://x", "old; callboard needs 3"]
)
def test_other_words_stay(text):
    with hints_with(PROGRAM, COMMANDS):
        assert as_typed(text) == text


def test_messages_and_errors_get_it_but_users_data_does_not(capsys):
    with hints_with(PROGRAM, COMMANDS):
        echo("see callboard why 1")
        table(("ERROR",), [("see callboard why 2",)])
        hint("see callboard why 3")
        run(["worker"])
    out, err = capsys.readouterr()
    assert out == f"see {PROGRAM} why 1\nERROR\nsee callboard why 2\n"
    assert f"see {PROGRAM} why 3" in err
    assert f"`{PROGRAM} node --app MODULE`" in err
