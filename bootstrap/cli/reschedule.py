"""`callboard reschedule`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from callboard.cli.options import EXIT_CODES, Seconds, client_of, common_options, each
from callboard.cli.output import echo_done, instant
from callboard.cli.push import time_of
from callboard.cli.selection import bulk_options, check_selection, pop_conditions, run_on_all
from callboard.config.sources import Config
from callboard.core.cluster.command_check import reschedule_command

if TYPE_CHECKING:
    from datetime import datetime


@click.command("reschedule", epilog=f"{EXIT_CODES} 1 also: a job can't be rescheduled.")
@click.argument("job_ids", metavar="[ID...]", nargs=-1)
@click.option("--in", "--delay", "delay_s", type=Seconds(0), metavar="SECONDS", help="The time from now. 0 is now.")
@click.option("--eta", type=time_of, metavar="TIME", help="The new time, with its time zone.")
@bulk_options
@common_options
def reschedule(
    job_ids: tuple[str, ...], *, delay_s: float | None, eta: datetime | None, as_json: bool, **flags: Any
) -> int:
    """Give waiting jobs a new time, or run them now.

    \b
      callboard reschedule remind:17 --in 0
      callboard reschedule remind:17 --in 2h
      callboard reschedule remind:17 --eta 2026-07-01T08:00+02:00
      callboard reschedule --all --name remind --tenant acme --in 1d --dry-run

    This moves a job that has not started, or waits for a retry. It keeps its id, attempts and options, and its limits
    still apply. A job that can't be moved is reported with the cause, and the others are moved. With --all
    it asks first on a terminal, and such a job is skipped.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    when = _new_time(delay_s, eta)
    conditions, every = pop_conditions(flags), flags.pop("every")
    modes = {"dry_run": flags.pop("dry_run"), "yes": flags.pop("yes"), "as_json": as_json}
    check_selection(conditions, every=every, has_id=bool(job_ids))
    if every or modes["dry_run"]:
        selected = conditions if every else {"ids": job_ids}
        return run_on_all("reschedule", selected, flags, when=when, **modes)
    client = client_of(Config(flags))
    results, code = each(job_ids, lambda job_id: client.order(reschedule_command(job_id, when)))
    echo_done(
        "\n".join(f"{job_id}: {done.text or f'due at {instant(done.count)}'}" for job_id, done in results.items()),
        {job_id: {"due_ms": done.count} for job_id, done in results.items()},
        as_json=as_json,
    )
    return code


def _new_time(delay_s: float | None, eta: datetime | None) -> float | datetime:
    if eta is None and delay_s is not None:
        return delay_s
    if eta is not None and delay_s is None:
        return eta
    raise click.UsageError("give the new time, with either --in or --eta; --in 0 is now")
