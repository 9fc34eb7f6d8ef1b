"""`callboard erase`."""

from __future__ import annotations

import sys
from dataclasses import asdict
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from callboard.cli.options import EXIT_CODES, client_of, common_options, yes_option
from callboard.cli.output import echo_done, hint
from callboard.config.sources import Config
from callboard.core.errors import UsageError
from callboard.core.text.printable import count, printable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.erasure.report import EraseReport

_NAMES_MAX = 20
_ENDED = {"completed", "failed", "cancelled"}


@click.command("erase", epilog=EXIT_CODES)
@click.option("--tenant", metavar="NAME", help="The jobs of this tenant.")
@click.option("--tag", metavar="TAG", help="The jobs with this tag.")
@click.option("--serial", metavar="KEY", help="The jobs with this serial key.")
@click.option("--job", "jobs", metavar="ID", multiple=True, help="Also this job or workflow. May be repeated.")
@click.option(
    "--key", "keys", metavar="KEY", multiple=True, help="Also this key's state, limits and statistics. May be repeated."
)
@click.option(
    "--timeout",
    type=float,
    default=30.0,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait for running jobs to stop.",
)
@click.option("--dry-run", is_flag=True, help="Only show what would be removed.")
@yes_option
@common_options
def erase(*, dry_run: bool, yes: bool, as_json: bool, **flags: Any) -> int:
    """Delete all data of one customer. It shows what that is, and asks first.

    \b
      callboard erase --tenant acme --dry-run
      callboard erase --tag customer:7 --yes

    Jobs go in every state, with their children, compensations, steps, streams, events, states and files. Live jobs are
    cancelled, and their compensations do not run. If it is interrupted, or exits with 1, repeat it.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    given = {name: flags.pop(name) for name in ("tenant", "tag", "serial", "jobs", "keys", "timeout")}
    run = partial(client_of(Config(flags)).erase, **given)
    if not (yes or dry_run):
        hint(_describe(run(dry_run=True), dry_run=True))
        if not sys.stdin.isatty():
            raise UsageError("nothing was erased: without a terminal, confirm with --yes")
        click.confirm("Erase this? It can't be undone.", abort=True, err=True)
    report = run(dry_run=dry_run)
    echo_done(_describe(report, dry_run=dry_run), {"dry_run": dry_run, **asdict(report)}, as_json=as_json)
    return int(bool(report.pending) and not dry_run)


def _describe(report: EraseReport, *, dry_run: bool) -> str:
    states = ", ".join(f"{jobs:,} {state}" for state, jobs in report.jobs.items())
    lines = [
        f"{'would erase' if dry_run else 'erased'} {count(sum(report.jobs.values()), 'job')}"
        + (states and f": {states}")
    ]
    if report.files:
        lines.append(f"  {count(report.files, 'file')}")
    lines += _listed("  states", report.states) + _listed("  limits and statistics of keys", report.keys)
    lines += _listed("  cron entries (a program that declares them adds them again)", report.schedules)
    if live := sum(jobs for state, jobs in report.jobs.items() if state not in _ENDED):
        lines.append(f"{count(live, 'live job')}: cancelled first, and stopped if running; no compensation runs")
    lines += _listed("keys that stay, as they may be others' too (--key erases one)", report.shared_keys)
    lines += _listed("jobs that stay, as they may be others' too (--job erases one)", report.shared_jobs)
    lines += _listed("other spellings, whose jobs stay", report.similar)
    if not (report.jobs or report.states or report.pending):
        lines.append("no job has exactly this name; it takes no wildcards")
    return "\n".join(map(printable, [*lines, *report.pending]))


def _listed(label: str, names: Sequence[str]) -> list[str]:
    more = f", and {len(names) - _NAMES_MAX:,} more (see --json)" if len(names) > _NAMES_MAX else ""
    return [f"{label}: {', '.join(names[:_NAMES_MAX])}{more}"] if names else []
