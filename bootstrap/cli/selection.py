"""The options that select jobs, and the stages of a bulk command: preview, confirmation, progress, report."""

from __future__ import annotations

import shlex
import sys
from typing import TYPE_CHECKING, Any, Final

import click

from callboard.cli.options import client_of, yes_option
from callboard.cli.output import echo, echo_done, hint, progress, search_progress
from callboard.config.sources import Config
from callboard.core.errors import InvalidArgument
from callboard.core.text.printable import count, first_names, printable

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from callboard.control.bulk import BulkAction, BulkReport
    from callboard.core.monitoring.job_filter import JobFilter
    from callboard.core.ports import JobStore

CONDITION_OPTIONS: Final = {
    "state": ("--state", "STATE", "waiting, delayed, ready, assigned, running, completed, cancelled or failed."),
    "queue": ("--queue", "QUEUE", "Only jobs of this queue."),
    "name": ("--name", "NAME", "Only jobs of this name."),
    "version": ("--version", "VERSION", "Only jobs with this version, as in NAME@VERSION."),
    "tag": ("--tag", "TAG", "Only jobs with this tag."),
    "tenant": ("--tenant", "NAME", "Only jobs of this tenant."),
    "error": ("--error", "ERROR", "Only jobs whose last error has this class or message: KeyError, '*timed out*'."),
    "since": ("--since", "TIME", "Only jobs pushed since then: 2h, or 2026-03-01T14:00 (UTC unless it has an offset)."),
    "until": ("--until", "TIME", "Only jobs pushed before then."),
    "step": ("--step", "STEP", "Only jobs that have reached this step, wait or child."),
    "step_state": ("--step-state", "STATE", "Only if that step is done, failed, or open (the job waits in it)."),
    "result": ("--result", "TEST", "Only if that step's result fits: 5, '<0', 'declined*', 'total.currency!=EUR'."),
    "ids": ("--job", "ID", "Only this job. Repeat it for several."),
}
_SHOWN_MAX: Final = 20


def filter_options[F: Callable[..., Any]](function: F) -> F:
    """Add an option for each condition of a job filter."""
    for key, (flag, metavar, text) in reversed(CONDITION_OPTIONS.items()):
        function = click.option(flag, key, metavar=metavar, help=text, multiple=key == "ids")(function)
    return function


def bulk_options[F: Callable[..., Any]](function: F) -> F:
    """Add --dry-run, --yes, and --all with its conditions."""
    function = click.option("--all", "every", is_flag=True, help="All jobs that meet the conditions.")(
        filter_options(function)
    )
    function = yes_option(function)
    return click.option("--dry-run", is_flag=True, help="Only show what would happen.")(function)


def pop_conditions(flags: dict[str, Any]) -> dict[str, Any]:
    """Remove the conditions from a command's arguments, and return those that were given."""
    return {key: value for key in CONDITION_OPTIONS if (value := flags.pop(key)) not in (None, ())}


def filter_for_reading(conditions: Mapping[str, Any], store: JobStore) -> JobFilter:
    """Validate the conditions of a command that changes nothing. An ambiguous one only gets a warning."""
    from callboard.core.monitoring.job_filter import check_unambiguous, filter_of  # noqa: PLC0415 - as in client_of

    wanted = filter_of(conditions, store.store_now_ms, only_reads=True)
    try:  # `check_single_values` has warned of empty ones
        check_unambiguous({key: value for key, value in conditions.items() if str(value).strip()})
    except InvalidArgument as error:
        hint(printable(f"warning: {error.message}"))
    return wanted


def as_typed(conditions: Mapping[str, Any]) -> str:
    """Return the options for these conditions, each followed by a space."""
    return "".join(
        f"{CONDITION_OPTIONS[key][0]} {shlex.quote(one)} "
        for key, value in conditions.items()
        for one in (value if key == "ids" else [value])
    )


def check_selection(conditions: Mapping[str, Any], *, every: bool, has_id: bool) -> None:
    """Raise a usage error unless a command has either ids, or --all."""
    if every == has_id:
        raise click.UsageError("give a job's id, or --all with conditions such as --name")
    if conditions and not every:
        raise click.UsageError(f"{CONDITION_OPTIONS[next(iter(conditions))][0]} goes with --all")


def run_on_all(
    action: BulkAction,
    conditions: Mapping[str, Any],
    flags: Mapping[str, Any],
    *,
    dry_run: bool,
    yes: bool,
    as_json: bool,
    **options: Any,
) -> int:
    """Act on the matching jobs that a preview has found, and return the exit code. `options` go to `Bulk`."""
    from callboard.control.bulk import PAST, Bulk, describe_skipped  # noqa: PLC0415 - as above
    from callboard.core.monitoring.job_filter import filter_of  # noqa: PLC0415 - as in options.client_of

    client = client_of(Config(flags))
    bulk = Bulk(client.store, action, client.cancel, **options)
    wanted = filter_of(conditions, client.store.store_now_ms)
    with search_progress() as on_scan:
        report = preview = bulk.run(wanted, dry_run=True, on_scan=on_scan)
    if confirm(action, preview, dry_run=dry_run, yes=yes, as_json=as_json):
        with progress(action, len(preview.done)) as advance:
            report = bulk.run(wanted._replace(ids=tuple(preview.done)), on_progress=_advancing(advance))
        report.skipped, report.refused = preview.skipped | report.skipped, preview.refused | report.refused
    for message in list(report.refused.values())[:_SHOWN_MAX]:
        hint(printable(message))
    parts = [
        f"{count(len(report.done), 'job')} {'would be ' if dry_run else ''}{PAST[action]}",
        *describe_skipped(action, report),
    ]
    if report.refused:
        parts.append(f"{len(report.refused):,} refused (--json lists all)")
    echo_done(
        "; ".join(parts),
        {
            "done": report.done,
            "skipped": report.skipped,
            "refused": report.refused,
            **plan_dict(report, dry_run=dry_run),
        },
        as_json=as_json,
    )
    return int(bool(report.refused))


def _advancing(advance: Callable[[int], None]) -> Callable[[BulkReport], None]:
    """Return a callback that advances a progress bar by the jobs that a report has gained."""
    shown = 0

    def on_progress(report: BulkReport) -> None:
        nonlocal shown
        jobs = len(report.done) + len(report.skipped) + len(report.refused)
        advance(jobs - shown)
        shown = jobs

    return on_progress


def plan_dict(report: BulkReport, *, dry_run: bool) -> dict[str, Any]:
    """Return what a report says about steps, for JSON."""
    return {
        "steps": dict(report.steps),
        "kept": dict(report.kept),
        "warnings": list(report.warnings),
        "failed_children": report.failed_children,
        "dry_run": dry_run,
    }


def confirm(action: BulkAction, preview: BulkReport, *, dry_run: bool, yes: bool, as_json: bool) -> bool:
    """Show what would happen, ask on a terminal, and return True to go ahead."""
    from callboard.control.bulk import cautions  # noqa: PLC0415 - as in options.client_of

    jobs, asks = len(preview.done), not (yes or dry_run) and sys.stdin.isatty()
    if jobs and action in {"fork", "rerun"} and (asks or not as_json):
        for line in (
            f"kept:       {_names(preview.kept, jobs)}",
            f"runs again: {_names(preview.steps, jobs)}",
            *cautions(action, preview),
        ):
            (hint if asks else echo)(printable(line))
    if jobs and asks:
        click.confirm(f"{action.capitalize()} {count(jobs, 'job')}?", abort=True, err=True)
    return bool(jobs) and not dry_run


def _names(steps: Mapping[str, int], jobs: int) -> str:
    names = [name if number == jobs else f"{name} ({count(number, 'job')})" for name, number in steps.items()]
    return first_names(names, _SHOWN_MAX) or "no step"
