"""Run all that a release needs (`make release-check`), or the repetition that it leaves out (`make weekly`).

A step that passes is recorded as the git reference refs/passed/NAME. The next run at that commit skips it, so a run
resumes after an interruption.
"""

# ruff: noqa: S603, S607, T201 - the commands are fixed, and it talks to a person
from __future__ import annotations

import argparse
import shlex
import subprocess
import sys
import time
from contextlib import suppress
from typing import NamedTuple

from each_python import VERSIONS as PYTHONS
from tiers.rules import SLICES

PASSED = "refs/passed"


class Step(NamedTuple):
    """A name, the arguments of make, and an estimate for two cores."""

    name: str
    arguments: str
    minutes: int


RELEASE = (
    Step("check", "check", 2),
    Step("types-elsewhere", "types-elsewhere", 1),
    Step("dist", "dist", 1),
    Step("site", "site", 1),
    Step("test", "test", 4),
    Step("ci", "test TIER=ci", 9),
    Step("slow", "test TIER=slow ARGS=--ignore=tests/systems", 65),
    Step("simulate", "simulate", 1),
    # A run of their own: Wine crawls on a busy machine.
    Step("systems", "test TIER=slow ARGS='tests/systems -n 2'", 21),
    Step("newest-python", f"pythons ARGS={PYTHONS[-1]}", 3),
    Step("lowest", "lowest", 3),
    Step("cluster", "cluster", 8),
)
WEEKLY = (
    *(
        Step(f"matrix-{n}", f"test TIER='slow or weekly' ARGS='--ignore=tests/systems --slice={n}'", 8)
        for n in range(SLICES)
    ),
    Step("faults", "faults", 120),
    Step("more-seeds", "simulate SEEDS=100", 10),
    Step("day", "day", 30),
    Step("apps", "apps", 25),
    Step("lowest-ci", "lowest TIER=ci", 20),
    Step("lowest-slow", "lowest TIER='slow or weekly'", 30),
)


def git(*arguments: str) -> str:
    """Return the output of a git command."""
    return subprocess.check_output(["git", *arguments], text=True).strip()


def last_passes() -> dict[str, str]:
    """Return the commit at which each step last passed, by the step's name."""
    lines = git("for-each-ref", "--format=%(refname:lstrip=2) %(objectname)", PASSED).splitlines()
    return dict(map(str.split, lines))


def history_of(step: Step) -> str:
    """Say when a step last passed, and how much has changed since."""
    if not (commit := last_passes().get(step.name)):
        return "no pass is recorded"
    behind = git("rev-list", "--count", f"{commit}..HEAD")
    return f"last passed at {git('log', '-1', '--format=%h (%cs)', commit)}, commits since: {behind}"


def run(steps: list[Step], commit: str) -> None:
    """Run the steps, also after one has failed, and record each that passes."""

    def has_changed() -> bool:
        if changed := bool(git("status", "--porcelain")) or git("rev-parse", "HEAD") != commit:
            print(f"The files differ from commit {commit[:8]}. Commit or undo the changes, then run this again.")
        return changed

    if has_changed():
        return
    for number, step in enumerate(steps, 1):
        print(f"Step {number} of {len(steps)}: make {step.arguments} (estimate: {step.minutes} min)", flush=True)
        began_s = time.monotonic()
        # Without ARGS=, make would hand this program's own arguments on.
        failed = subprocess.call(["make", "--no-print-directory", "ARGS=", *shlex.split(step.arguments)])
        took_minutes = (time.monotonic() - began_s) / 60
        print(f"Step {step.name} {'failed' if failed else 'passed'} after {took_minutes:.1f} min", flush=True)
        if has_changed():
            return
        if not failed:
            git("update-ref", f"{PASSED}/{step.name}", commit)


def main() -> int:
    """Return 0 if no step is left."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="STEP", help="only these steps")
    parser.add_argument("--weekly", action="store_true", help="the steps of `make weekly`")
    parser.add_argument("--list", action="store_true", help="only say what is left")
    parser.add_argument("--since", default="HEAD", metavar="COMMIT", help="accept passes from this commit on")
    options = parser.parse_args()
    by_name = {step.name: step for step in (WEEKLY if options.weekly else RELEASE)}
    if unknown := [name for name in options.names if name not in by_name]:
        parser.error(f"there is no step {unknown[0]}; choose from: {' '.join(by_name)}")
    steps = [by_name[name] for name in options.names or by_name]
    commit = git("rev-parse", "HEAD")
    try:
        first = git("rev-parse", "--verify", "--quiet", "--end-of-options", f"{options.since}^{{commit}}")
    except subprocess.CalledProcessError:
        parser.error(f"--since {options.since}: git knows no such commit")
    accepted = {first, commit, *git("rev-list", f"{first}..HEAD").split()}

    def left() -> list[Step]:
        passes = last_passes()
        return [step for step in steps if passes.get(step.name) not in accepted]

    if not options.list:
        with suppress(KeyboardInterrupt):
            run(left(), commit)
    if not options.weekly:
        print("\nNot a part of this check, but of `make weekly`:")
        for step in WEEKLY:
            print(f"  {step.name}: {history_of(step)}")
    print(f"\n{len(steps) - len(left())} of {len(steps)} steps have passed.")
    for step in left():
        print(f"Left: {step.name}: make {step.arguments} ({history_of(step)})")
    if left():
        print(f"These need an estimated {sum(step.minutes for step in left())} minutes on two cores.")
    return 1 if left() else 0


if __name__ == "__main__":
    sys.exit(main())
