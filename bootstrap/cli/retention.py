"""`callboard retention`."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

import click

from callboard.cli.options import EXIT_CODES, client_of, common_options, yes_option
from callboard.cli.output import echo, echo_json, hint, warnings_as_hints
from callboard.cli.tables import table
from callboard.config.sources import Config
from callboard.core.checks import did_you_mean
from callboard.core.cluster.command_check import check_command
from callboard.core.errors import InvalidArgument, UsageError
from callboard.core.leader.stored_retention import read_settings
from callboard.core.messages import SetRetention
from callboard.core.storage.retention import STORE, RetentionRule, age_text
from callboard.core.text.printable import printable, quoted
from callboard.core.text.typed import age_s
from callboard.reads.retention import deletions

if TYPE_CHECKING:
    from callboard.client import Client

_FIELDS = {field.removesuffix("_s"): field for field in RetentionRule._fields}


def _age_s(text: str) -> float:
    """Parse an age. It needs a unit, since `30` that was meant as days would delete nearly everything."""
    try:
        found = age_s(text)
    except InvalidArgument as error:  # click 8.1 drops the text of a ValueError
        raise click.BadParameter(str(error)) from error
    if found is None:
        raise click.BadParameter(f"{quoted(text)} is not an age with a unit, such as 90s, 12h or 30d")
    return found


@click.command("retention", epilog=EXIT_CODES)
@click.argument("queue", required=False)
@click.option("--completed", type=_age_s, metavar="AGE", help="Keep completed and cancelled jobs for this long.")
@click.option("--completed-max", type=int, metavar="JOBS", help="Keep at most this many of them.")
@click.option("--completed-min-age", type=_age_s, metavar="AGE", help="Keep them for this long, however many.")
@click.option("--failed", type=_age_s, metavar="AGE", help="Keep failed jobs for this long.")
@click.option("--failed-max", type=int, metavar="JOBS", help="Keep at most this many of them.")
@click.option("--ids", type=_age_s, metavar="AGE", help="Remember ended jobs' ids for this long. Not per queue.")
@click.option("--state", type=_age_s, metavar="AGE", help="Remove entity states that are unchanged for this long.")
@click.option("--key", metavar="KEY", help="Apply --state only to this serial key, or to a prefix such as 'cart:*'.")
@click.option("--reset", is_flag=True, help="Return the values that are not given to their defaults.")
@click.option("--dry-run", is_flag=True, help="Only show what would be deleted.")
@yes_option
@common_options
def retention(
    queue: str | None, key: str | None, *, reset: bool, dry_run: bool, yes: bool, as_json: bool, **flags: Any
) -> None:
    """Show or set how long ended jobs are kept. It applies to the store, one queue, or entity states.

    \b
      callboard retention                            shows it
      callboard retention --completed 7d --completed-max 1000000
      callboard retention payments --completed 90d
      callboard retention --state 30d --key 'cart:*'
      callboard retention payments --reset

    Values that are not given stay as they are. A shorter retention also removes what is already stored: the
    command says what that is, and asks. Without a terminal, it needs --yes.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    given = {name: value for name in _FIELDS if (value := flags.pop(name)) is not None}
    client = client_of(Config(flags), create=bool(given) and not dry_run)
    if given or reset:
        deleted = _deletions(client, queue, key, given, reset=reset)
        if deleted:
            hint("\n  ".join([f"this {'would delete' if dry_run else 'deletes'}:", *map(printable, deleted)]))
        if dry_run:
            hint("nothing was changed" if deleted else "this would delete nothing sooner; nothing was changed")
        else:
            if deleted and not yes:
                _confirm()
            with warnings_as_hints():
                client.set_retention(queue, key=key, reset=reset, **given)
    if queue is not None and queue not in (known := [one.queue for one in client.store.counts()]):
        hint(printable(f"note: there is no queue {quoted(queue)} yet{did_you_mean(queue, known)}"))
    _show(client, queue, as_json=as_json)


def _confirm() -> None:
    if not sys.stdin.isatty():
        raise UsageError("nothing was changed: without a terminal, confirm with --yes")
    click.confirm("Shorten the retention? Deleted data can't be restored.", abort=True, err=True)


def _deletions(client: Client, queue: str | None, key: str | None, given: dict[str, Any], *, reset: bool) -> list[str]:
    """Validate a change, and return what it deletes."""
    settings = read_settings(client.store)
    rule = settings.merged(queue, key, {_FIELDS[name]: value for name, value in given.items()}, reset=reset)
    check_command(SetRetention(queue, key, *rule))
    return list(deletions(client.store, settings, settings.with_rule(queue, key, rule)))


def _show(client: Client, only: str | None, *, as_json: bool) -> None:
    settings, whole = read_settings(client.store), client.retention()
    queues = {name: client.retention(name) for name in ([only] if only else sorted(settings.queues)) if name != STORE}
    keys = {key: rule.state_s for key, rule in sorted(settings.keys.items())}
    if as_json:
        echo_json(
            {"store": whole._asdict(), "queues": {name: one._asdict() for name, one in queues.items()}, "keys": keys}
        )
        return
    table(
        ("QUEUE", "COMPLETED", "MAX", "MIN AGE", "FAILED", "FAILED MAX"),
        [
            (
                name,
                age_text(one.completed_s),
                one.completed_max or 0,
                age_text(one.completed_min_age_s),
                age_text(one.failed_s),
                one.failed_max or 0,
            )
            for name, one in {**queues, "(default)": whole}.items()
        ],
        right=("MAX", "FAILED MAX"),
    )
    echo(f"\nids of ended jobs: {age_text(whole.ids_s)}")
    echo(f"entity state: {age_text(whole.state_s)}")
    for key, state_s in keys.items():
        echo(f"entity state of {printable(key)}: {age_text(state_s)}")
