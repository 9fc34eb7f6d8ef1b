"""The refusal of options that select and are empty or repeated. click would silently keep the last value."""

from __future__ import annotations

from copy import copy
from typing import Final

import click

SELECTING: Final = frozenset(
    {
        "--state",
        "--queue",
        "--name",
        "--version",
        "--tag",
        "--tenant",
        "--serial",
        "--key",
        "--job",
        "--node-id",
        "--since",
        "--until",
        "--step",
        "--step-state",
        "--result",
        "--error",
        "--from",
        "--about",
        "--actor",
        "--event",
        "--completed",
        "--completed-max",
        "--completed-min-age",
        "--failed",
        "--failed-max",
        "--ids",
    }
)
_CONFIGURING: Final = frozenset({"push", "node", "doctor", "web", "api", "service"})
"""The commands in which such options set a value, and a later one overrides an earlier one."""
_READING: Final = frozenset({"approvals", "changes", "events", "jobs", "list"})
"""The commands that change nothing, and so only warn."""


def check_single_values(command: click.Command, args: list[str], parent: click.Context) -> None:
    """Raise click.UsageError if a selecting option is empty, or has two values where it takes one. A read warns."""
    if isinstance(command, click.Group) or not _CONFIGURING.isdisjoint((command.name, parent.command.name)):
        return
    options = [param for param in command.params if SELECTING.intersection(param.opts)]
    probe = copy(command)
    probe.params = [_repeatable(param) if param in options else param for param in command.params]
    context = click.Context(probe, parent, command.name, resilient_parsing=True)
    given, _, _ = probe.make_parser(context).parse_args(list(args))
    for option in options:
        flag, values = option.opts[-1], list(dict.fromkeys(map(str, given.get(option.name or "", ()))))
        if not all(map(str.strip, values)):
            problem = f"{flag} takes a value that is not empty: give one, or leave it out"
        elif len(values) > 1 and not option.multiple:
            problem = f"{flag} takes one value, but got {values[0]!r:.60} and {values[1]!r:.60}"
        else:
            continue
        if command.name not in _READING:
            raise click.UsageError(problem, context)
        click.echo(f"warning: {problem}", err=True)


def _repeatable(option: click.Parameter) -> click.Parameter:
    option = copy(option)
    option.multiple = True
    return option
