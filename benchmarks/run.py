"""callboard, its peers and the bare limit on the same work in one run: `make bench`, `make bench ARGS=--quick`.

Starts its servers itself, installs the peers at first use; writes RESULTS.md, plots/ and results.json into --output.
The whole takes over an hour on two cores; --quick a few minutes, with less trustworthy figures.
With --only and --add, it is measured in parts.
"""

from __future__ import annotations

import argparse
import json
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

import contenders
import goals
import loads
import realwork
import report
import startup
import summary
import venvs
from loadtrial import LoadTrial
from places import Places
from processes import Failed, version_of
from results import Results, check_idle, load
from trial import Size, Trial
from works import HTTP

from callboard.core.errors import QueueError

HERE = Path(__file__).parent
FULL = Size(drain_s=1.0, single=1_000, pings=100, later=100_000, limit_s=2.0)
QUICK = Size(drain_s=0.7, single=100, pings=40, later=3_000, limit_s=1.0, end_s=60.0)
GROWTH = ("--finished", "200000", "--through", "100000")
QUICK_GROWTH = ("--finished", "5000", "--waiting", "50000", "--through", "2000", "--rounds", "40")
_MEASURES = contenders.ALL | loads.MEASURES | {HTTP.name, realwork.MEASURE}


def main() -> None:
    """Measure and report."""
    signal.signal(signal.SIGTERM, lambda _number, _frame: sys.exit(1))  # which ends servers and workers, too
    options = _options()
    path = options.output / "results.json"
    if not options.report:
        check_idle(options.output, os.getloadavg()[0], os.cpu_count() or 1)
        options.output.mkdir(parents=True, exist_ok=True)
        names = [name for name in contenders.chosen(options.only) if not (name == "growth" and options.no_growth)]
        results = load(path) if options.add and path.exists() else Results()
        results.begin(_about(options), names)
        for script, arguments in _script_arguments(options).items():
            if script in names:
                setattr(results, script, _rows(results, script, *arguments))
        with Places() as places:
            if "startup" in names:
                _start(options, places, results)
            _trials(options, [contenders.BY_NAME[name] for name in names if name not in contenders.SCRIPTS], places,
                    results)
            _save(results, places, path)
    results = load(path)
    report.write(results, options.output)
    if options.output.resolve() == HERE.resolve():
        readme = HERE.parent / "README.md"
        readme.write_text(summary.update_readme(readme.read_text(), results))
    print(goals.table(results))


def _save(results: Results, places: Places, path: Path) -> None:
    """Write all that a report needs, since the run may be interrupted."""
    results.about["servers"] |= places.versions()
    results.about.update(ended=_now(), load_end=os.getloadavg()[0])
    results.save(path)


def _script_arguments(options: argparse.Namespace) -> dict[str, tuple[str, ...]]:
    """Return the arguments of each script that measures a table in a process of its own."""
    quick, repetitions = options.quick, str(options.repetitions)
    stores = ("--stores", "sqlite") if quick else ()
    return {"growth": QUICK_GROWTH if quick else GROWTH, "leader": (), "streams": ("--repetitions", repetitions),
            "backlogs": stores, "keys": ("--turns", repetitions, *stores),
            "celery_broker": ("--repetitions", repetitions),
            "sleepers": ("sqlite", "--jobs", "200", "--idle-s", "1") if quick else ("sqlite", "redis"),
            "api": ("sqlite", "--seconds", "1") if quick else ("sqlite", "redis", "postgresql")}


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="a few minutes")
    parser.add_argument("--repetitions", type=int, help="3, or 1 if quick")
    parser.add_argument("--drain-s", type=float, help="about how long each drain takes")
    parser.add_argument("--only", default="", help="contenders, by their names, parts of them or places, and scripts: "
                                                   "redis-thread,dramatiq,@sqlite,growth,backlogs")
    parser.add_argument("--add", action="store_true", help="keep what --output has of all others")
    parser.add_argument("--measures", default=",".join(sorted(_MEASURES)), help="only these of: %(default)s")
    parser.add_argument("--no-growth", action="store_true", help="leave out growth.py")
    parser.add_argument("--seed", type=int, default=int(time.time()), help="of the contenders' order")
    parser.add_argument("--output", type=Path, default=HERE)
    parser.add_argument("--report", action="store_true", help="measure nothing: write the pages from results.json")
    options = parser.parse_args()
    size = QUICK if options.quick else FULL
    options.size = Size(**{**asdict(size), "drain_s": options.drain_s or size.drain_s})
    options.repetitions = options.repetitions or (1 if options.quick else 3)
    options.measures = frozenset(map(str.strip, options.measures.split(",")))
    if unknown := options.measures - _MEASURES:
        parser.error(f"--measures has no {', '.join(sorted(unknown))}")
    return options


def _trials(options: argparse.Namespace, chosen: list[contenders.Contender], places: Places, results: Results) -> None:
    """All repetitions of all contenders."""
    order = random.Random(options.seed)  # noqa: S311 - the order of a benchmark is no secret
    rates, decisive = {}, frozenset[str]()
    gone: set[str] = set()
    for repetition in range(1, options.repetitions + 1):
        if repetition > 1 and (options.add or not options.only):
            chosen = [one for one in chosen if one.name in decisive]
        for one in order.sample(chosen, len(chosen)):
            measures = (one.measures if repetition == 1 else one.repeated) & options.measures
            if one.name in gone or not measures:
                continue
            kind = LoadTrial if measures & loads.MEASURES else Trial
            trial = kind(replace(one, measures=measures), places, options.size, rates.get(one.name, 0.0))
            started_s = time.monotonic()
            try:
                trial.run()
            except venvs.Unavailable as error:
                gone.add(one.name)
                results.failures[one.name] = str(error)
            except Failed as error:
                results.failures[one.name] = f"repetition {repetition}: {error}"
            except Exception as error:  # noqa: BLE001 - such as a server's: the other contenders' trials go on
                traceback.print_exc()
                results.failures[one.name] = f"repetition {repetition}: {venvs.redacted_reason(repr(error))}"
            rates[one.name] = trial.rate
            results.add(one.name, trial.values)
            results.commands[one.name] = trial.commands or results.commands.get(one.name, [])
            _version(one, results)
            _save(results, places, options.output / "results.json")
            took_s = time.monotonic() - started_s
            print(f"{repetition}: {one.title}: {_summary(one, trial, results)} ({took_s:.0f} s)", flush=True)
        if repetition == 1:
            decisive = goals.deciding(results)


def _summary(one: contenders.Contender, trial: Trial, results: Results) -> str:
    values = trial.values
    rates = "drain noop", "bulk push", "drain http", "real plain", "real keys", "backlog plain rate"
    parts = [f"{name} {values[name]:,.0f}/s" for name in rates if name in values]
    parts += [f"idle p50 {values['idle p50']:.2f} ms"] if "idle p50" in values else []
    parts += [f"{name} {values[name]:.3f} ms" for name in ("cpu sleep 10 ms",) if name in values]
    parts += [f"{values['bytes']:,.1f} bytes"] if "bytes" in values else []
    parts += [f"{name} {value:.2f}" for name, value in values.items() if name.endswith(" busy")]
    failure = results.failures.get(one.name)
    return ", ".join([*parts, failure] if failure else parts) or "nothing"


def _version(one: contenders.Contender, results: Results) -> None:
    versions = results.about["versions"]
    if one.name not in results.failures and one.environment != "callboard" and one.package not in versions:
        versions[one.package] = version_of(one)


def _start(options: argparse.Namespace, places: Places, results: Results) -> None:
    """Measure the start and size of callboard itself."""
    try:
        results.startup = startup.measured(places, options.repetitions)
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


def _about(options: argparse.Namespace) -> dict[str, object]:
    commit = subprocess.run(["git", "describe", "--always", "--dirty"], cwd=HERE, capture_output=True, text=True,
                            check=False)
    return {
        "started": _now(), "command": shlex.join(["python", "benchmarks/run.py", *sys.argv[1:]]), "seed": options.seed,
        "commit": commit.stdout.strip() or "unknown", "load": os.getloadavg()[0], "repetitions": options.repetitions,
        "size": asdict(options.size), "machine": _machine(),
    }


def _machine() -> str:
    lines = Path("/proc/cpuinfo").read_text().splitlines() if Path("/proc/cpuinfo").exists() else []
    models = [line.partition(":")[2].strip() for line in lines if line.startswith("model name")]
    model = models[0] if models else platform.machine()
    memory_gib = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    return (f"{platform.system()} {platform.release()}, {os.cpu_count()} cores ({model}), {memory_gib:.0f} GiB, "
            f"Python {platform.python_version()}")


def _now() -> str:
    return f"{datetime.now(UTC):%Y-%m-%d %H:%M}"


if __name__ == "__main__":
    main()
