"""Commands and options of Celery and RQ get advice that works."""

import re

import pytest

from callboard.cli import hints
from callboard.cli.main import run


@pytest.mark.parametrize(
    ("typed", "advice"),
    [
        ("worker", "`callboard node --app MODULE`"),
        ("-A shop worker", "`callboard node --app MODULE`"),
        ("retry 17", "`callboard failed retry`"),
        ("node --concurrency=4", "give --queue NAME:SLOTS"),
        ("node -c4", "give --queue NAME:SLOTS"),
        ("node -Q emails", "give --queue NAME;"),
        ("node --with-scheduler", "by themselves"),
        ("push x --countdown 5", "give --in SECONDS"),
        ("push x -c 4", "no option '-c'; see"),
        ("failed worker", "no command 'worker'"),
    ],
)
def test_a_habit_gets_its_hint(typed, advice, capsys):
    assert run(typed.split()) == 2
    assert advice in capsys.readouterr().err


def test_every_advised_command_and_option_exists(capsys):
    for command in set(re.findall(r"`callboard ([a-z ]+)", " ".join(hints._COMMANDS.values()))):
        assert run([*command.split(), "--help"]) == 0
    helps = capsys.readouterr().out.split()
    assert [hint for hint in (hints._OPTIONS | hints._NODE_OPTIONS).values() if hint.split()[0] not in helps] == []
