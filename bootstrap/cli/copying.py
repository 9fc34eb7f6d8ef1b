"""`callboard copy` and `callboard adopt-files`: moving to another store."""

from __future__ import annotations

import sys
import time
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any, Final

import click

from callboard.backends.clock import SystemClock
from callboard.cli.options import EXIT_CODES, client_of, json_option, setting_options, yes_option
from callboard.cli.output import echo_done, hint, progress
from callboard.config.addresses import canonical_url, has_secret, location_of, mask_url
from callboard.config.environment_keys import TARGET_ADDRESS, address_of_environment
from callboard.config.sources import Config
from callboard.config.stores import open_store
from callboard.control.commands import this_user
from callboard.control.copying import copy_between
from callboard.core.errors import InvalidArgument, QueueError
from callboard.core.execution import file_owners
from callboard.core.lifecycle import HELD
from callboard.core.monitoring.changes import Changed, record
from callboard.core.records import JobState
from callboard.core.results.large_results import LARGE
from callboard.core.storage.retention import REDIS_RETENTION
from callboard.core.text.printable import printable
from callboard.core.text.typed import bare_address

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

_LOG_INTERVAL_S: Final = 5.0


@click.command("copy", epilog=EXIT_CODES)
@click.argument("target_url", required=False)
@setting_options("store")
@json_option
def copy(target_url: str | None, *, as_json: bool, **flags: Any) -> None:
    """Copy all jobs, state and settings to an empty store of any kind. The copy is verified.

    \b
      callboard copy postgresql://db.example.com/shop
      CALLBOARD_TARGET_FILE=/run/secrets/new-store callboard copy

    Stop all nodes, and all programs that push, first. The source is only read. The target must have no jobs, and its
    settings and history are replaced. It can't be used until the copy is verified: if that is interrupted, run it
    again.

    Put an address with a password into CALLBOARD_TARGET, or into the file that CALLBOARD_TARGET_FILE names.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    source, target = Config(flags).store, _target(target_url)
    copied = copy_between(source, target, hint, progress if sys.stderr.isatty() else _logged_progress)
    _audit(target, "CopyStore", mask_url(source))
    if target.startswith("redis") and copied.jobs[JobState.FAILED] > REDIS_RETENTION.failed_max:
        hint(
            f"Redis keeps {REDIS_RETENTION.failed_max:,} failed jobs by default, and its first leader prunes the "
            "rest: to keep them, set `callboard retention --failed-max` there before you start a node"
        )
    jobs = {
        state.name.lower(): count for state, count in sorted(copied.jobs.items()) if state is not JobState.FORGOTTEN
    }
    lines = [
        f"copied {mask_url(source)} to {mask_url(target)}, and verified it",
        f"  jobs: {', '.join(f'{count:,} {state}' for state, count in jobs.items()) or 'none'}",
        f"  entries of steps, state, settings and history: {copied.entries.total():,}",
    ]
    if any(copied.jobs[state] for state in HELD):
        lines.append("  the first leader releases the jobs that killed nodes held")
    if copied.entries[LARGE]:
        lines.append("  files in CALLBOARD_RESULTS still belong to the source: see `callboard adopt-files --help`")
    lines.append("start nodes on one of the two stores only, or these jobs run twice")
    echo_done(
        "\n".join(lines),
        {"store": mask_url(source), "target": mask_url(target), "jobs": jobs, "entries": dict(copied.entries)},
        as_json=as_json,
    )


@click.command("adopt-files", epilog=EXIT_CODES)
@yes_option
@setting_options("store")
@json_option
def adopt_files(*, yes: bool, as_json: bool, **flags: Any) -> None:
    """Let a store that has moved delete its result files. A store that was restored from a backup needs this too.

    \b
      callboard adopt-files --store postgresql://db.example.com/shop

    Give the address that the nodes use. Don't run this on a staging copy that shares the folder with its original: it
    would delete files that the original needs.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    config = Config(flags)
    store, shown = client_of(config).store, mask_url(config.store)
    if not yes:
        click.confirm(f"Is {shown} the only store that still uses its result files?", abort=True, err=True)
    file_owners.adopt_files(store, file_owners.owner_at(location_of(config.store)))
    _audit(config.store, "AdoptFiles", shown)
    echo_done(f"{shown} now deletes all its result files when they expire", {"store": shown}, as_json=as_json)


def _target(argument: str | None) -> str:
    if argument and has_secret(bare_address(argument)):
        raise InvalidArgument(
            "TARGET_URL carries a password, which every user of this machine can read in the list of "
            f"processes: use {TARGET_ADDRESS}, or {TARGET_ADDRESS}_FILE"
        )
    if not (address := argument or address_of_environment(TARGET_ADDRESS)):
        raise InvalidArgument(f"name the target: give TARGET_URL, or set {TARGET_ADDRESS} or {TARGET_ADDRESS}_FILE")
    return canonical_url(address)


def _audit(url: str, what: str, subject: str) -> None:
    try:
        with closing(open_store(url, SystemClock(), goes_on=True)) as store:
            record(store, Changed(what, subject, printable(this_user())))
    except QueueError as error:
        hint(printable(f"it is done, but that is missing in the list of changes: {error.message}"))


@contextmanager
def _logged_progress(label: str, total: int) -> Generator[Callable[[int], None]]:
    """Report progress in lines, where there is no terminal."""
    done, logged_s = 0, time.monotonic()

    def advance(count: int) -> None:
        nonlocal done, logged_s
        done += count
        if time.monotonic() - logged_s >= _LOG_INTERVAL_S:
            logged_s = time.monotonic()
            hint(f"{label}: {done / max(total, done):.0%}")

    hint(label)
    yield advance
