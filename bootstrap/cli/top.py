"""`callboard top`."""

from __future__ import annotations

import sys
from typing import Any

import click

from callboard.backends.extras import importing_extra
from callboard.cli.options import EXIT_CODES, Seconds, client_of, store_options
from callboard.config.sources import Config
from callboard.core.errors import UsageError


@click.command("top", epilog=EXIT_CODES)
@click.option(
    "--every", type=Seconds(0.2), metavar="SECONDS", default=2.0, show_default=True, help="The refresh interval."
)
@store_options
def top(*, every: float, **flags: Any) -> None:
    """Watch, pause, scale and retry queues in a terminal.

    \b
      callboard top

    \b
      up, down   choose a queue
      p          pause or resume it
      + and -    slots on each node
      r          retry its failed jobs, after confirmation
      q          quit

    It needs prompt_toolkit: pip install prompt_toolkit. In a script, use `callboard status --json`.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    if not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise UsageError("callboard top needs a terminal; in a script, use `callboard status --json`")
    with importing_extra("callboard top needs", "top"):
        from callboard.cli.top_live import Top  # noqa: PLC0415 - an extra
    Top(client_of(Config(flags)), every).run()
