"""Plant random bugs in the lines that have changed, run the tests that reach each, and list those that survive.

The tests first run once without a bug, which shows who reaches which line. Other arguments go to that run of pytest:
name files or folders to make it shorter, or `-m "commit or ci"` to try more tests than those of `make test`.
"""

# ruff: noqa: S603, S607, T201 - the commands are fixed, and it talks to a person
from __future__ import annotations

import argparse
import random
import re
import signal
import subprocess
import sys
import tempfile
from collections import defaultdict
from itertools import accumulate
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from mutations import Mutant, is_unsafe, mutants_of, with_probes
from sandbox import SOURCES, Sandbox

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

FIRST_ROUND = 20
"""Cases. Most mutants fail one of the first few, and a run of few files starts sooner."""
FILE_S = 0.2
"""About what it costs to collect a test file."""


def git(*arguments: str) -> str:
    """Return the output of a git command."""
    return subprocess.check_output(["git", *arguments], text=True)


def changed_lines(commit: str) -> dict[str, Collection[int]]:
    """Return each source file's lines that differ from the commit's, whether committed or not. A move changes none."""
    options = ["-U0", "--find-renames", "--no-prefix", "--no-color", "--no-ext-diff"]
    changed: dict[str, Collection[int]] = {}
    for section in re.split(r"^\+\+\+ ", git("diff", *options, commit, "--", *SOURCES), flags=re.MULTILINE)[1:]:
        hunks = re.findall(r"^@@ \S+ \+(\d+)(?:,(\d+))? @@", section, re.MULTILINE)
        lines = {int(first) + step for first, count in hunks for step in range(int(count or 1))}
        changed[section.partition("\n")[0]] = lines
    untracked = git("ls-files", "--others", "--exclude-standard", "--", *SOURCES).splitlines()
    return changed | dict.fromkeys(untracked, range(sys.maxsize))


def chosen_sources(options: argparse.Namespace, changed: Mapping[str, Collection[int]] | None) -> dict[str, str]:
    """Return the text of each file that may get a bug, and name those that are too dangerous for it."""
    paths = sorted(path.as_posix() for folder in SOURCES for path in Path(folder).rglob("*.py"))
    sources = {}
    for path in paths:
        if re.search(options.files, path) and (changed is None or changed.get(path)):
            source = Path(path).read_text()
            if any(re.search(options.functions, name) for name in re.findall(r"def (\w+)", source)):
                sources[path] = source
    if unsafe := [path for path, source in sources.items() if is_unsafe(path, source)]:
        print(f"Left out, since a bug could delete, signal or call what is no test's: {', '.join(unsafe)}")
    return {path: source for path, source in sources.items() if path not in unsafe}


def draw(
    options: argparse.Namespace, sources: Mapping[str, str], changed: Mapping[str, Collection[int]] | None
) -> list[Mutant]:
    """Return one mutant each of some statements, which are all equally likely."""
    by_statement = defaultdict(list)
    for path, source in sources.items():
        for mutant in mutants_of(path, source):
            is_changed = changed is None or any(line in changed[path] for line in mutant.lines)
            if is_changed and re.search(options.functions, mutant.function):
                by_statement[path, mutant.statement].append(mutant)
    chance = random.Random(options.seed)  # noqa: S311 - a seed repeats the sample
    statements = chance.sample(list(by_statement), min(options.bugs, len(by_statement)))
    print(f"{len(statements)} of {len(by_statement)} statements get a bug (--seed {options.seed})", flush=True)
    return [chance.choice(by_statement[statement]) for statement in sorted(statements)]


def find_tests(
    sandbox: Sandbox, sources: Mapping[str, str], mutants: list[Mutant], arguments: list[str]
) -> list[dict[str, float]]:
    """Run the tests with probes. Return for each mutant the cases that reach it and pass, with their seconds."""
    paths = {mutant.path for mutant in mutants}
    for path in paths:
        numbers = {mutant.statement: number for number, mutant in enumerate(mutants) if mutant.path == path}
        sandbox.write(path, with_probes(sources[path], numbers))
    run = sandbox.pytest(["-m", "commit", "--tb=line", *arguments])
    if run.exit_code == pytest.ExitCode.NO_TESTS_COLLECTED:
        sys.exit("None of these tests is in this tier. For slower ones, add -m ci or -m slow.")
    if run.exit_code not in {pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED}:
        sys.exit(f"The tests did not run to their end: pytest's exit code is {run.exit_code}.")
    if run.failed:
        print(f"{len(set(run.failed))} cases fail without a bug, and are left out.")
    for path in paths:
        sandbox.write(path, sources[path])
    passed, reached = run.took_s.keys() - set(run.failed), sandbox.reached()
    return [{case: run.took_s[case] for case in reached[number] & passed} for number in range(len(mutants))]


def within_budget(mutant: Mutant, took_s: Mapping[str, float], budget_s: float) -> list[str]:
    """Return the cases to try: first those whose path has the most words of the mutant's, and then the quickest."""
    words = set(re.findall(r"[a-z]+", mutant.path))
    cases = sorted(
        took_s, key=lambda case: (-len(words & set(re.findall(r"[a-z]+", file_of(case)))), took_s[case], case)
    )
    first_of_file = set({file_of(case): case for case in reversed(cases)}.values())
    spent_s = accumulate((took_s[case] + FILE_S * (case in first_of_file) for case in cases), initial=0.0)
    return [case for case, before_s in zip(cases, spent_s, strict=False) if before_s < budget_s]


def file_of(case: str) -> str:
    """Return the path of a case's file."""
    return case.partition("::")[0]


def first_failure(sandbox: Sandbox, cases: list[str], took_s: Mapping[str, float]) -> str | None:
    """Return the first of the cases that fails, or what else has stopped the run."""
    case_timeout_s = 15 + 4 * max(took_s[case] for case in cases)
    arguments = ["-x", "--tb=no", f"--timeout={case_timeout_s}", "-o", "timeout_func_only=true"]
    timeout_s = 120 + 4 * sum(took_s[case] for case in cases) + 2 * case_timeout_s
    try:
        run = sandbox.pytest([*arguments, *dict.fromkeys(map(file_of, cases))], cases=cases, timeout_s=timeout_s)
    except subprocess.TimeoutExpired:
        return "a run that did not end"
    if run.exit_code == pytest.ExitCode.OK:
        return None
    return run.failed[0] if run.failed else f"pytest's exit code {run.exit_code}"


def verdict(sandbox: Sandbox, mutant: Mutant, source: str, took_s: Mapping[str, float], budget_s: float) -> str:
    """Return what becomes of a mutant. A failure counts only if the same cases then pass without the bug."""
    if not took_s:
        return "survived: no test reaches it"
    cases = within_budget(mutant, took_s, budget_s)
    for batch in filter(None, (cases[:FIRST_ROUND], cases[FIRST_ROUND:])):
        sandbox.write(mutant.path, mutant.planted_in(source))
        failure = first_failure(sandbox, batch, took_s)
        sandbox.write(mutant.path, source)
        if failure is None:
            continue
        if first_failure(sandbox, [failure] if failure in batch else batch, took_s):
            return f"unclear: {failure} also fails without the bug"
        return f"caught by {failure}"
    return f"survived {len(cases)} of the {len(took_s)} cases that reach it"


def parse() -> tuple[argparse.Namespace, list[str]]:
    """Return the options, and the arguments for pytest."""
    parser = argparse.ArgumentParser(prog="make mutate", description=__doc__, allow_abbrev=False)
    add = parser.add_argument
    add("--since", metavar="COMMIT", help="only lines that differ from this commit's (SINCE=)")
    add("--files", default="", metavar="REGEX", help="only in files with this in their path")
    add("--functions", default="", metavar="REGEX", help="only in functions with this in their name")
    add("--bugs", type=int, default=20, help="how many to plant (BUGS=; default: 20)")
    add("--seed", type=int, default=random.SystemRandom().randrange(10**6), help="repeats a sample")
    add("--budget", type=float, default=30, metavar="SECONDS", help="of tests for each bug (default: 30)")
    options, arguments = parser.parse_known_args()
    if not (options.since or options.files or options.functions):
        parser.error("say where the bugs go, as in: make mutate SINCE=main")
    if options.bugs < 1 or options.budget <= 0:
        parser.error("--bugs and --budget must be above 0")
    try:
        re.compile(options.files)
        re.compile(options.functions)
        if options.since:
            git("rev-parse", "--verify", "--quiet", "--end-of-options", f"{options.since}^{{commit}}")
    except re.error as error:
        parser.error(f"{error.pattern!r} is no regular expression: {error}")
    except subprocess.CalledProcessError:
        parser.error(f"--since {options.since}: git knows no such commit")
    return options, arguments


def main() -> None:
    """Print each verdict as it comes, and then the bugs that were not caught."""
    options, arguments = parse()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    changed = changed_lines(options.since) if options.since else None
    sources = chosen_sources(options, changed)
    if not (mutants := draw(options, sources, changed)):
        return
    missed = []
    with tempfile.TemporaryDirectory(prefix="mutate-") as folder:
        sandbox = Sandbox(Path(folder))
        try:
            tests = find_tests(sandbox, sources, mutants, arguments)
            for number, (mutant, took_s) in enumerate(zip(mutants, tests, strict=True), 1):
                said = verdict(sandbox, mutant, sources[mutant.path], took_s, options.budget)
                print(f"{number}/{len(mutants)} {mutant}\n    {said}", flush=True)
                if not said.startswith("caught"):
                    missed.append(f"{mutant}\n    {said}")
        finally:
            sandbox.remove_run_folders()
    print(f"\n{len(mutants) - len(missed)} of {len(mutants)} bugs were caught (--seed {options.seed}).")
    print(*missed, sep="\n")


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
