"""Play seeded days on real nodes, and judge when their jobs started. Exits with 1 on a finding."""

import argparse
import fnmatch
import multiprocessing
import os
import shutil
import signal
import sys
import tempfile
import traceback
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest
from day_ideal import ideal_notes
from day_kinds import DAYS, plan_of
from day_oracle import BOUND_S, judge
from day_player import APPS, STORES, obstacle, play
from day_report import report_lines, write_runs
from day_runs import runs_of

_OVERTIME_S = 25.0
"""A day ends so long after its ideal schedule at the latest."""


class Outcome(NamedTuple):
    """How a day went. The verdict is "passed", "findings", "error" or "skipped"."""

    name: str
    verdict: str
    lines: list[str]


def show(text):
    print(text, flush=True)  # noqa: T201 - a script


def play_day(options, name):
    """Play a day in this process. Its folder stays unless it passed."""
    plan = plan_of(name, options.seed)
    if reason := obstacle(plan, options.executor):
        return Outcome(name, "skipped", [f"  {reason}"])
    notes = ideal_notes(plan)
    ideal_runs = runs_of(plan_of(name, options.seed), notes)
    deadline_s = max(note.at_s for note in notes) + _OVERTIME_S
    folder = Path(tempfile.mkdtemp(prefix=f"callboard-day-{name}-"))
    try:
        notes, end_s = play(plan, options.store, options.executor, folder, deadline_s)
    except (pytest.skip.Exception, pytest.fail.Exception) as error:  # that is how `servers` reports a missing one
        shutil.rmtree(folder)
        return Outcome(name, "error", [f"  {error}"])
    except Exception:  # noqa: BLE001 - it fails the run at the end
        return Outcome(name, "error", [traceback.format_exc(), f"  the nodes' logs are in {folder}"])
    except SystemExit:
        shutil.rmtree(folder, ignore_errors=True)
        raise
    runs = runs_of(plan, notes)
    findings = judge(plan, runs, end_s, options.bound)
    lines = report_lines(plan, runs, ideal_runs, findings)
    if findings or options.keep:
        write_runs(runs, folder / "runs.csv")
        lines.append(f"  runs.csv and the nodes' logs are in {folder}")
    else:
        shutil.rmtree(folder)
    return Outcome(name, "findings" if findings else "passed", lines)


def exit_on_signals():
    """Unwind on SIGTERM and Ctrl-C, so that nodes and servers are stopped. A second signal does not cut that short."""

    def unwind(number, _frame):
        for one in signal.SIGTERM, signal.SIGINT:
            signal.signal(one, lambda *_: None)
        sys.exit(128 + number)

    for one in signal.SIGTERM, signal.SIGINT:
        signal.signal(one, unwind)


def parse_options():
    parser = argparse.ArgumentParser(
        prog="make day", description=f"{__doc__} Give these arguments in ARGS.", epilog=f"Days: {', '.join(DAYS)}."
    )
    parser.add_argument("days", nargs="*", metavar="DAY", help="a name, or a pattern such as 'limit*' (default: all)")
    parser.add_argument("--store", choices=STORES, default="postgresql", help="default: %(default)s")
    parser.add_argument(
        "--executor",
        choices=list(APPS),
        default="process",
        help="celery-late is Celery with acks_late (default: %(default)s)",
    )
    parser.add_argument("--seed", type=int, default=1, help="default: %(default)s")
    parser.add_argument(
        "--bound",
        type=float,
        default=BOUND_S,
        metavar="SECONDS",
        help="how long a job may wait beside an idle slot (default: %(default)s)",
    )
    parser.add_argument(
        "--parallel",
        type=int,
        default=1,
        metavar="N",
        help="days that play at once, each with its own server (default: %(default)s)",
    )
    parser.add_argument("--keep", action="store_true", help="keep the runs and logs of days that passed, too")
    options = parser.parse_intermixed_args()
    if not options.bound > 0 or options.parallel < 1:
        parser.error("--bound and --parallel must be above 0")
    names = []
    for pattern in options.days or ["*"]:
        names += fnmatch.filter(DAYS, pattern) or parser.error(f"no day matches {pattern!r}. Days: {', '.join(DAYS)}")
    options.days = list(dict.fromkeys(names))
    return options


def main():
    options = parse_options()
    exit_on_signals()
    setting = f"{options.store}, {options.executor}, seed {options.seed}, bound {options.bound:g} s"
    show(f"Playing {len(options.days)} of {len(DAYS)} days, about half a minute each: {setting}")
    names = {verdict: [] for verdict in ("passed", "skipped", "findings", "error")}
    processes = min(options.parallel, len(options.days))
    with multiprocessing.get_context("spawn").Pool(processes, exit_on_signals, maxtasksperchild=1) as pool:
        for outcome in pool.imap_unordered(partial(play_day, options), options.days):
            names[outcome.verdict].append(outcome.name)
            show("\n".join([f"\n{outcome.name}: {outcome.verdict} (load {os.getloadavg()[0]:.1f})", *outcome.lines]))
        pool.close()
        pool.join()
    summary = [f"{len(names['passed'])} passed"]
    summary += [f"{verdict}: {' '.join(days)}" for verdict, days in names.items() if days and verdict != "passed"]
    show(f"\nmake day ({setting}): {'; '.join(summary)}")
    return 1 if names["findings"] or names["error"] else 0


if __name__ == "__main__":
    sys.exit(main())
