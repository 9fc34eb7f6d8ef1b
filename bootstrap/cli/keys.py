"""Concurrency limits and rate limits on the command line."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from callboard.cli.output import say_done
from callboard.core.limits.wait_reason import told_limit

if TYPE_CHECKING:
    from callboard.client import Client
    from callboard.core.records import KeyRow


def limit_key(client: Client, *, key: str | None, running: int | None, rate: int | None, per: float | None, off: bool,
              as_json: bool) -> None:
    """Set, remove or show a key's limits. Without a key, show those of all keys."""
    given = running is not None or rate is not None
    if key is None and (given or per is not None or off):
        raise click.UsageError("name a queue, or a key with --key")
    if off and given:
        raise click.UsageError("--off removes the limits, so it takes no other option")
    if per is not None and rate is None:
        raise click.UsageError("--per is the period of --rate, in seconds: give both")
    if key is not None and (given or off):
        client.limit_key(key, running=running, rate=rate, per=per or 1.0)
    rows = [row for row in client.store.key_limits() if row.limit is not None and key in {None, row.key}]
    none = f"{key}: one job at a time, unless a matching key prefix has limits" if key else "no key has limits"
    told = "\n".join(map(_told, rows)) or none
    say_done(told, {row.key: _plain(row) for row in rows}, as_json=as_json)


def _told(row: KeyRow) -> str:
    stopped = "" if row.stop is None else " (stopped: see `callboard key list`)"
    return f"{row.key}: {told_limit(row.limit)}{stopped}"


def _plain(row: KeyRow) -> dict[str, Any]:
    return {} if row.limit is None else row.limit._asdict()
