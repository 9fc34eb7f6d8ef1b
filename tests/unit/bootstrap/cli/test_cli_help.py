"""The commands' help texts."""

from __future__ import annotations

import re

import click
import pytest

from callboard.cli.main import COMMANDS, cli, run


@pytest.mark.parametrize("name", COMMANDS)
def test_the_list_says_what_the_commands_own_help_says(name):
    command = cli.get_command(click.Context(cli, **cli.context_settings), name)
    assert (command.help or "").startswith(COMMANDS[name].short_help)


def test_help_lists_each_command_once_under_its_task(capsys):
    assert run(["--help"]) == 0
    text = capsys.readouterr().out.partition("\nOptions:\n")[2]
    assert re.findall(r"^  (\w[\w-]*)  ", text, re.MULTILINE) == list(COMMANDS)
    assert "\nMonitor:\n  status " in text
    assert "\nControl queues:\n  pause " in text


def test_help_of_node_begins_with_the_everyday_flags_and_lists_each_once(capsys):
    assert run(["node", "--help"]) == 0
    text = capsys.readouterr().out.partition("\nEveryday options:\n")[2]
    flags = re.findall(r"^  (--[\w-]+)", text, re.MULTILINE)
    assert flags[:5] == ["--app", "--store", "--queue", "--executor", "--reload"]
    assert sorted(flags) == sorted(option.opts[0] for option in cli.get_command(click.Context(cli), "node").params)
    assert "\nCommands:" not in text


def all_commands(group: click.Group, path: tuple[str, ...] = ()):
    """Every command and group, with its path."""
    ctx = click.Context(group, **cli.context_settings)
    for name in group.list_commands(ctx):
        command = group.get_command(ctx, name)
        assert command is not None
        yield (*path, name), command
        if isinstance(command, click.Group):
            yield from all_commands(command, (*path, name))


@pytest.mark.ci
@pytest.mark.parametrize(("path", "command"), [pytest.param(p, c, id=" ".join(p)) for p, c in all_commands(cli)])
def test_every_help_says_what_it_does_shows_an_example_and_the_exit_codes(path, command, capsys):
    assert run([*path, "--help"]) == 0
    text = capsys.readouterr().out
    assert f"  callboard {' '.join(path)}" in text
    assert "Exit codes: 0 done, 1 it failed, 2 usage error" in text
    for parameter in command.params:
        assert isinstance(parameter, click.Argument) or parameter.help, f"{path}: {parameter.name} says nothing"
