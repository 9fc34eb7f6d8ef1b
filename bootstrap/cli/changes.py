"""`callboard changes`."""

from __future__ import annotations

from typing import Any

import click

from callboard.cli.options import EXIT_CODES, Seconds, client_of, common_options
from callboard.cli.output import echo, echo_json, hint, instant, moment
from callboard.config.sources import Config
from callboard.core.monitoring.changes import KEPT_MS, Changed, read_changes, was_of, words_of
from callboard.core.text.printable import count, span


@click.command("changes", epilog=EXIT_CODES)
@click.option(
    "--since",
    type=Seconds(0.0),
    default=KEPT_MS / 1000,
    metavar="SECONDS",
    help="Only changes within this period, such as 2h. Default: all that are retained (one week).",
)
@click.option("--about", metavar="NAME", help="Only admin commands about this queue, key, node or cron entry.")
@common_options
def changes(since: float, about: str | None, *, as_json: bool, **flags: Any) -> None:
    """List deploys, leader changes, and admin commands with their authors.

    \b
      callboard changes --since 2h
      callboard changes --about exports     who paused it?

    The newest comes last, and each shows the previous value. They are read from the store: no node has to run.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    found = read_changes(client_of(Config(flags)).store)
    since_ms = min(since * 1000, KEPT_MS)
    shown = [one for one in found.changes if found.now_ms - one.at_ms <= since_ms and about in {None, one.about}]
    if as_json:
        echo_json([_to_dict(one) for one in shown])
    else:
        for one in shown:
            was = was_of(one, instant)
            echo(f"{instant(one.at_ms)}  {words_of(one).text}{f' ({was})' if was else ''}")
        if not shown:
            hint(f"no {'' if about is None else 'such '}change is known of the last {span(since_ms)}")
    if found.unreadable:
        hint(f"{count(found.unreadable, 'change')} can't be read: another program wrote into the store")


def _to_dict(one: Changed) -> dict[str, Any]:
    return {
        "at_ms": one.at_ms,
        "at": moment(one.at_ms),
        "what": one.what,
        "about": one.about or None,
        "by": one.by or None,
        "fields": one.fields,
        "before": one.before,
        "before_since_ms": one.since_ms,
        "number": one.number,
        "nodes": one.nodes,
        "text": words_of(one).text,
    }
