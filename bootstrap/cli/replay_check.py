"""`callboard replay --check`: checking stored jobs against new code, and the report."""

from __future__ import annotations

import sys
from contextlib import redirect_stdout
from typing import TYPE_CHECKING, Any, Final

from callboard.cli.foreground import as_on_a_node, load
from callboard.cli.masking import masks
from callboard.cli.options import client_of
from callboard.cli.output import echo, echo_json, progress
from callboard.connections.state import process
from callboard.core.durable.restarts import job_of
from callboard.core.errors import UsageError
from callboard.core.monitoring.job_filter import filter_of
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.text.printable import count, first_names, printable
from callboard.fakes.read_only_store import Left, unwritten
from callboard.testing.deploy_check import DeployCheck, entries_to_check, jobs_to_check

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.config.sources import Config
    from callboard.core.durable.deploy_findings import Verdict
    from callboard.testing.deploy_check import Cause, CheckReport

_WORDS: Final[dict[Verdict, str]] = {
    "fails": "would fail",
    "hangs": "would hang",
    "not_undone": "could not be undone",
    "unrunnable": "can't run on this code",
    "unreadable": "can't be read",
    "warns": "would go on with a warning",
    "unreached": "with stored names that are not reached",
    "partial": "checked only in part",
    "running": "running and not replayed",
}
_CAUSES_MAX: Final = 20
_IDS_MAX: Final = 3
_NAMES_MAX: Final = 10
_MESSAGE_MAX: Final = 600


def check(
    config: Config,
    conditions: Mapping[str, Any],
    *,
    is_strict: bool,
    accepted: Sequence[str],
    as_json: bool,
) -> int:
    """Check the matching jobs against the app, print the causes, and return the exit code."""
    left = Left(lambda _line: None)
    with process.stores.wrapped_by(lambda store: unwritten(store, left)):
        with redirect_stdout(sys.stderr):
            config = load(config)
        store = client_of(config).store
        wanted = filter_of(conditions, store.store_now_ms)
        for job_id in wanted.ids or ():
            if job_of(store, job_id).name == FLOW_NAME:
                raise UsageError(f"job {job_id} is a workflow, which runs nothing itself: check one of its jobs")
        ids = jobs_to_check(store, wanted)
        checker = DeployCheck(store, left, queue=wanted.queue, is_strict=is_strict, accepted=accepted)
        with as_on_a_node(None, wanted.queue, trace=False, as_json=True), progress("check", len(ids)) as advance:
            checker.run(ids, advance)
            checker.run_entries(entries_to_check(store, wanted))
    report = checker.report
    causes = sorted(report.causes.values(), key=lambda one: (list(_WORDS).index(one.finding.verdict), -len(one.ids)))
    for cause in causes:
        cause.finding = cause.finding._replace(message=masks().text(cause.finding.message))
    if as_json:
        echo_json(
            {
                "jobs": report.jobs,
                "replayed": report.replayed,
                "failing": len(report.failing),
                "causes": [
                    {"name": one.name, **one.finding._asdict(), "names": list(one.names), "ids": one.ids}
                    for one in causes
                    if not one.is_of_entries
                ],
                **_entries_json(report, causes),
            }
        )
    else:
        _echo_report(report, causes)
    return 1 if report.failing else 0


def _entries(number: int) -> str:
    return count(number, "cron entry", "cron entries")


def _entries_json(report: CheckReport, causes: list[Cause]) -> dict[str, Any]:
    failing = [
        {"name": one.name, "verdict": one.finding.verdict, "message": one.finding.message, "entries": one.ids}
        for one in causes
        if one.is_of_entries
    ]
    return {"cron_entries": report.entries, "cron_causes": failing} if report.entries else {}


def _echo_report(report: CheckReport, causes: list[Cause]) -> None:
    for cause in causes[:_CAUSES_MAX]:
        verdict, message, site, _ = cause.finding
        counted = _entries(len(cause.ids)) if cause.is_of_entries else count(len(cause.ids), "job")
        echo(printable(f"{cause.name}: {counted} {_WORDS[verdict]}"))
        echo(printable(f"  {message[:_MESSAGE_MAX]}" + (f" ({site})" if site else "")))
        echo(printable(f"  {first_names(cause.ids, _IDS_MAX)}"))
    if len(causes) > _CAUSES_MAX:
        echo(f"and {count(len(causes) - _CAUSES_MAX, 'more cause')} (--json lists all)")
    if report.entries:
        failing = sum(len(cause.ids) for cause in causes if cause.is_of_entries)
        echo(f"{_entries(report.entries)}: {f'{failing:,}' if failing else 'none'} would fail")
    if not report.jobs:
        echo("no job matches" if report.entries else "no job matches, so nothing was checked")
        return
    totals = [f"{jobs:,} {words}" for verdict, words in _WORDS.items() if (jobs := report.count(verdict))]
    echo(f"{count(report.jobs, 'job')}, {report.replayed:,} replayed: {'; '.join(totals) or 'none would fail'}")
    names = list({repr(name): None for cause in causes if cause.finding.verdict != "hangs" for name in cause.names})
    if report.is_strict and names:
        echo(
            printable(
                f"not reached: {first_names(names, _NAMES_MAX)}; --strict fails for each stored name that "
                "--accept NAME does not allow"
            )
        )
