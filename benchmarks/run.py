"""callboard and its peers on the same work, in turns. Starts its servers itself, and installs the peers at first use.

Without options, it measures the published figures within 30 minutes, and writes RESULTS.md, plots/, results.json and
the README's figures. With options that change what is measured, it writes into build/bench, or --output.
"""

from __future__ import annotations

import argparse
import json
import math
import os
import platform
import random
import shlex
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from dataclasses import asdict, replace
from datetime import UTC, datetime
from pathlib import Path

import calls
import contenders
import goals
import headline
import headlinereport
import loads
import realwork
import report
import restateserver
import startup
import steady
import summary
import venvs
import versions
from calltrial import CallTrial
from celery_broker import AppTrial
from loadtrial import LoadTrial
from places import DISK, Places
from processes import Failed, program_of, version_of
from results import Results, check_idle, load
from steadytrial import SteadyTrial
from trial import Size, Trial
from works import HTTP

from callboard.config.version import VERSION
from callboard.core.errors import QueueError

HERE = Path(__file__).resolve().parent
FULL = Size(drain_s=1.0, single=1_000, pings=100, later=100_000, limit_s=1.0, end_s=60.0)
QUICK = Size(drain_s=0.7, single=100, pings=40, later=3_000, limit_s=1.0)
GROWTH = ("--finished", "200000", "--through", "100000")
QUICK_GROWTH = ("--finished", "5000", "--waiting", "50000", "--through", "2000", "--rounds", "40")
_MEASURES = (
    contenders.ALL | loads.MEASURES | calls.MEASURES | steady.MEASURES | {HTTP.name, realwork.MEASURE, contenders.APP}
)
_TRIALS = {
    contenders.LOADS: LoadTrial,
    contenders.CALLS: CallTrial,
    contenders.APP: AppTrial,
    contenders.STEADY: SteadyTrial,
}
_GENERATED = ("../README.md", "RESULTS.md", "results.json", "plots")


def main(arguments: list[str]) -> None:
    """Measure and report. Exit with an error if a part has failed."""
    options = parse(arguments)
    path = options.output / "results.json"
    if options.report:
        _report(load(path), options.output)
        return
    check_idle(options.output, os.getloadavg()[0], os.cpu_count() or 1)
    options.output.mkdir(parents=True, exist_ok=True)
    scripts, chosen = _plan(options)
    results = load(path) if options.resume or ((options.add or options.renew) and path.exists()) else Results()
    begin = results.resume if options.resume else results.begin
    begin(_about(options, arguments), [*scripts, *(one.name for one in chosen)])
    chosen = [one for one in chosen if _install(one, results)]
    with Places() as places:
        try:
            for script, script_arguments in _script_arguments(options).items():
                if script in scripts and not getattr(results, script):
                    setattr(results, script, _rows(results, script, *script_arguments))
            if "startup" in scripts and not results.startup:
                _start(options, places, results)
            _trials(options, chosen, places, results)
        finally:
            _save(results, places, path)
            _report(results, options.output)
    if results.failures:
        sys.exit(f"failed: {', '.join(results.failures)}. The rest is kept; add --resume to take the missing turns")


def _plan(options: argparse.Namespace) -> tuple[list[str], list[contenders.Contender]]:
    """Return the scripts and the contenders to run."""
    scripts, chosen = list(headline.SCRIPTS), list(headline.PLAN)
    if options.renew:
        scripts = [name for name in scripts if name in options.renew]
        chosen = [one for one in chosen if one.group in options.renew]
    if options.matrix:
        names = [name for name in contenders.chosen(options.only) if not (name == "growth" and options.no_growth)]
        scripts = [name for name in names if name in contenders.SCRIPTS]
        chosen = [contenders.BY_NAME[name] for name in names if name not in scripts]
    others = [
        replace(one, name=f"{one.name}@{checkout}", python=checkout.absolute() / ".venv/bin/python")
        for checkout in options.beside
        for one in chosen
        if one.title.startswith("callboard")
    ]
    return scripts, [*chosen, *others]


def _report(results: Results, folder: Path) -> None:
    (report if results.about["matrix"] else headlinereport).write(results, folder)
    if folder.resolve() == HERE:
        readme = HERE.parent / "README.md"
        readme.write_text(summary.update_readme(readme.read_text(), results))
    for name, values in results.values.items():
        ours, _, checkout = name.partition("@")
        if checkout:
            print(f"\n{ours} beside {checkout}\n\n{versions.ratios(results.values.get(ours, {}), values)}")
    print(f"\n{goals.table(results)}\n\nThe report is {folder / 'RESULTS.md'}.")


def _save(results: Results, places: Places, path: Path) -> None:
    """Write all that a report needs, since the run may be interrupted."""
    results.about["servers"] |= places.versions()
    results.about.update(ended=_now(), load_end=os.getloadavg()[0])
    results.save(path)


def _script_arguments(options: argparse.Namespace) -> dict[str, tuple[str, ...]]:
    """Return the arguments of each script that measures a table in a process of its own."""
    quick, repetitions = options.quick, str(options.repetitions)
    stores = ("--stores", "sqlite") if quick else ()
    return {
        "growth": QUICK_GROWTH if quick else GROWTH,
        "leader": (),
        "failover": ("--freezes", "1") if quick else (),
        "idle": ("--stores", "postgresql", "redis", "--settle-s", "5", "--seconds", "10") if quick else (),
        "streams": ("--repetitions", repetitions),
        "backlogs": stores,
        "keys": ("--turns", repetitions, *stores),
        "sleepers": ("sqlite", "--jobs", "200", "--idle-s", "1") if quick else ("sqlite", "redis"),
        "api": ("sqlite", "--seconds", "1") if quick else ("sqlite", "redis", "postgresql"),
    }


def parse(arguments: list[str]) -> argparse.Namespace:
    """Return the options, or exit if they don't fit together."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--all", action="store_true", help="all queues, stores, loads and scripts: over an hour")
    parser.add_argument("--quick", action="store_true", help="small sizes, and less reliable figures")
    parser.add_argument(
        "--beside",
        type=Path,
        action="append",
        default=[],
        metavar="CHECKOUT",
        help="another installed checkout of callboard takes turns with this one",
    )
    parser.add_argument(
        "--renew",
        nargs="+",
        choices=[*dict.fromkeys(one.group for one in headline.PLAN), *headline.SCRIPTS],
        help="measure only these parts of the published figures, and keep the others",
    )
    parser.add_argument("--resume", action="store_true", help="take only the turns that --output lacks")
    parser.add_argument(
        "--limit-s",
        type=float,
        help=f"begin no trial that is likely to end later: {headline.LIMIT_S:g}, and none with --all or --only",
    )
    parser.add_argument("--repetitions", type=int, help="3, or 1 if quick")
    parser.add_argument("--drain-s", type=float, help="about how long each drain takes")
    parser.add_argument(
        "--only",
        default="",
        help="contenders, by their names, parts of them or places, and scripts: "
        "redis-thread,dramatiq,@sqlite,growth,backlogs",
    )
    parser.add_argument("--add", action="store_true", help="keep what --output has of all others")
    parser.add_argument("--measures", default=",".join(sorted(_MEASURES)), help="only these of: %(default)s")
    parser.add_argument("--no-growth", action="store_true", help="leave out growth.py")
    parser.add_argument("--seed", type=int, default=int(time.time()), help="of the contenders' order")
    parser.add_argument("--output", type=Path, help="the folder of the report")
    parser.add_argument("--report", action="store_true", help="measure nothing: write the pages from results.json")
    options = parser.parse_args(arguments)
    options.matrix = options.all or bool(options.only)
    if options.renew and options.matrix:
        parser.error("--renew chooses among the published figures: leave out --all and --only")
    changed = (
        options.matrix
        or options.quick
        or options.beside
        or options.add
        or options.drain_s
        or options.measures != parser.get_default("measures")
    )
    options.output = options.output or (HERE.parent / "build" / "bench" if changed else HERE)
    if changed and options.output.resolve() == HERE:
        parser.error("the published figures come from a plain run: choose another --output")
    if (options.resume or options.report) and not (options.output / "results.json").exists():
        parser.error(f"{options.output} has no results.json: name the earlier run's --output")
    for checkout in options.beside:
        if not (checkout / ".venv/bin/python").exists():
            parser.error(f"--beside {checkout} has no .venv: run `make install` there")
    options.limit_s = options.limit_s or (math.inf if options.matrix else headline.LIMIT_S)
    size = QUICK if options.quick else FULL
    options.size = Size(**{**asdict(size), "drain_s": options.drain_s or size.drain_s})
    options.repetitions = options.repetitions or (1 if options.quick else 3)
    options.measures = frozenset(map(str.strip, options.measures.split(",")))
    if unknown := options.measures - _MEASURES:
        parser.error(f"--measures has no {', '.join(sorted(unknown))}")
    return options


def _trials(options: argparse.Namespace, chosen: list[contenders.Contender], places: Places, results: Results) -> None:
    """Run all turns of all contenders, as far as the time limit allows."""
    order = random.Random(options.seed)  # noqa: S311 - the order of a benchmark is no secret
    tables = list(dict.fromkeys(map(_table_of, chosen)))
    begun_s, took_s = time.monotonic(), dict[str, float]()
    for turn in range(1, options.repetitions + 1):
        for one in sorted(order.sample(chosen, len(chosen)), key=lambda one: tables.index(_table_of(one))):
            measures = (one.measures if turn == 1 else one.repeated) & options.measures
            if not measures or results.turns.get(one.name, 0) >= turn:
                continue
            started_s = time.monotonic()
            if started_s - begun_s + took_s.get(one.name, 0.0) > options.limit_s:
                print(f"{turn}: {one.name}: left out by --limit-s; --resume takes this turn", flush=True)
                continue
            outcome = _trial(replace(one, measures=measures), places, options.size, results)
            _save(results, places, options.output / "results.json")
            took_s[one.name] = time.monotonic() - started_s
            print(
                f"{turn}: {one.name}: {outcome} ({took_s[one.name]:.0f} s, {time.monotonic() - begun_s:.0f} in all)",
                flush=True,
            )
        if not options.matrix:
            chosen = [one for one in chosen if one.name.partition("@")[0] not in headline.ONCE]
        elif turn == 1 and (options.add or not options.only):
            decisive = goals.deciding(results)
            chosen = [one for one in chosen if one.name.partition("@")[0] in decisive]


def _table_of(one: contenders.Contender) -> tuple[str, str]:
    """Return what contenders share that are compared, and therefore run one after the other."""
    return one.group, f"{one.place} {one.rtt_ms}" if one.group in {contenders.MAIN, contenders.STEADY} else ""


def _trial(one: contenders.Contender, places: Places, size: Size, results: Results) -> str:
    """Add one trial to the results, and return its outcome in a line."""
    trial = _TRIALS.get(one.group, Trial)(one, places, size, results.median(one.name, "drain noop") or 0.0)
    try:
        trial.run()
    except (Failed, venvs.Unavailable) as error:
        results.failures[one.name] = str(error)
    except Exception as error:  # noqa: BLE001 - such as a server's: the other contenders' trials go on
        traceback.print_exc()
        results.failures[one.name] = venvs.redacted_reason(repr(error))
    else:
        results.turns[one.name] = results.turns.get(one.name, 0) + 1
    results.add(one.name, trial.values)
    results.commands[one.name] = trial.commands or results.commands.get(one.name, [])
    return _summary(one, trial, results)


def _summary(one: contenders.Contender, trial: Trial, results: Results) -> str:
    values = trial.values
    rates = (
        "drain noop",
        "bulk push",
        "drain http",
        "real plain",
        "real keys",
        "backlog plain rate",
        "backlog steps rate",
        "app rate",
        *(calls.metric(load.name, calls.MANY, "rate") for load in calls.LOADS),
    )
    parts = [f"{name} {values[name]:,.0f}/s" for name in rates if name in values]
    parts += [f"idle p50 {values['idle p50']:.2f} ms"] if "idle p50" in values else []
    parts += [f"{name} {values[name]:.3f} ms" for name in ("cpu sleep 10 ms",) if name in values]
    parts += [f"{values['bytes']:,.1f} bytes"] if "bytes" in values else []
    parts += [f"{name} {value:.2f}" for name, value in values.items() if name.endswith(" busy")]
    parts += [
        f"{name} {values[name]:.1f}"
        for load in sorted(steady.MEASURES)
        for unit in ("p50", "statements", "commits")
        if (name := f"{load} {unit}") in values
    ]
    failure = results.failures.get(one.name)
    return ", ".join([*parts, failure] if failure else parts) or "done"


def _install(one: contenders.Contender, results: Results) -> bool:
    """Install a peer before anything is timed, note its version, and return whether it can run."""
    try:
        if one.environment != "callboard" and one.package not in results.about["versions"]:
            program_of(one)
            results.about["versions"][one.package] = version_of(one)
        if one.place == contenders.RESTATE:
            results.about["servers"][one.place] = restateserver.version()
    except venvs.Unavailable as error:
        results.failures[one.name] = str(error)
        print(f"{one.name}: {error}", flush=True)
        return False
    return True


def _start(options: argparse.Namespace, places: Places, results: Results) -> None:
    """Measure the start and size of callboard itself."""
    try:
        results.startup = startup.measured(places, options.repetitions, with_sizes=options.matrix)
    except (Failed, QueueError) as error:
        results.failures["startup.py"] = venvs.redacted_reason(str(error))


def _rows(results: Results, script: str, *arguments: str) -> list[list[str]]:
    """Run a script by itself, and return the rows that it found."""
    with tempfile.TemporaryDirectory(prefix="callboard-bench-") as folder:
        command = [sys.executable, str(HERE / f"{script}.py"), "--output", folder, *arguments]
        done = subprocess.run(command, stdout=sys.stderr, check=False)
        if done.returncode:
            results.failures[f"{script}.py"] = f"ended with {done.returncode}"
            return []
        return list(json.loads(Path(folder, f"{script}.json").read_text()))


def _about(options: argparse.Namespace, arguments: list[str]) -> dict[str, object]:
    return {
        "started": _now(),
        "command": shlex.join(["python", "benchmarks/run.py", *arguments]),
        "seed": options.seed,
        "version": VERSION,
        "commit": _commit(),
        "load": os.getloadavg()[0],
        "repetitions": options.repetitions,
        "matrix": options.matrix,
        "size": asdict(options.size),
        "machine": _machine(),
        "cores": os.cpu_count(),
    }


def _commit() -> str:
    """Return the commit, marked as dirty if a file has changed that a run does not write itself."""
    git = ["git", "-C", str(HERE)]
    try:
        changed = venvs.run([*git, "diff", "--name-only", "HEAD", "--", "..", *(f":!{name}" for name in _GENERATED)])
        return venvs.run([*git, "rev-parse", "--short", "HEAD"]).strip() + ("-dirty" if changed else "")
    except venvs.Unavailable:
        return "unknown"


def _machine() -> str:
    lines = Path("/proc/cpuinfo").read_text().splitlines() if Path("/proc/cpuinfo").exists() else []
    models = [line.partition(":")[2].strip() for line in lines if line.startswith("model name")]
    model = models[0] if models else platform.machine()
    memory_gib = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    file_system = venvs.run(["df", "--output=fstype", str(DISK)]).split()[-1]
    return (
        f"{platform.system()} {platform.release()}, {os.cpu_count()} cores ({model}), {memory_gib:.0f} GiB, "
        f"Python {platform.python_version()}, data on {file_system}"
    )


def _now() -> str:
    return f"{datetime.now(UTC):%Y-%m-%d %H:%M}"


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda _number, _frame: sys.exit(1))  # which ends servers and workers, too
    main(sys.argv[1:])
