"""Run all that a release needs, and say what is left: `make release-check`.

Each step that passes is recorded with its commit. The next run skips it, so a run resumes after an interruption.
"""

# ruff: noqa: S603, S607, T201 - the commands are fixed, and it talks to a person
from __future__ import annotations

import argparse
import json
import shlex
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from tiers.extra import SLICES

PASSED = Path(".venv/release-check.json")
STEPS = (
    "check",
    "types-elsewhere",
    "dist",
    "site",
    "test",
    "test-ci",
    *(f"test-rest ARGS=--slice={number}" for number in range(SLICES)),
    "test-releases",
    "test-systems",
    "test-pythons",
    "lowest",
    "apps",
    "cluster",
    "day",
    "faults",
    "bench",  # last, since it rewrites the published figures
)
"""Arguments of make."""


def git(*arguments: str) -> str:
    """Return the output of a git command."""
    return subprocess.check_output(["git", *arguments], text=True).strip()


def run(steps: list[str], commit: str, passed: dict[str, str]) -> None:
    """Run the steps, also after one has failed, and record each that passes."""
    for number, step in enumerate(steps, 1):
        if git("status", "--porcelain") or git("rev-parse", "HEAD") != commit:
            print(f"The files differ from commit {commit[:8]}. Commit or undo the changes, then run this again.")
            return
        print(f"Step {number} of {len(steps)}: make {step}", flush=True)
        # Without ARGS=, make would hand this program's own arguments on.
        if subprocess.call(["make", "--no-print-directory", "ARGS=", *shlex.split(step)]) == 0:
            passed[step] = commit
            written = PASSED.with_suffix(".new")
            written.write_text(json.dumps(passed, indent=0))
            written.replace(PASSED)


def main() -> int:
    """Return 0 if no step is left."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--list", action="store_true", help="only say what is left")
    parser.add_argument("--since", default="HEAD", metavar="COMMIT", help="accept passes from this commit on")
    options = parser.parse_args()
    commit = git("rev-parse", "HEAD")
    try:
        first = git("rev-parse", "--verify", "--quiet", "--end-of-options", f"{options.since}^{{commit}}")
    except subprocess.CalledProcessError:
        parser.error(f"--since {options.since}: git knows no such commit")
    accepted = {first, commit, *git("rev-list", f"{first}..HEAD").split()}
    passed = json.loads(PASSED.read_text()) if PASSED.exists() else {}

    def left() -> list[str]:
        return [step for step in STEPS if passed.get(step) not in accepted]

    if not options.list:
        with suppress(KeyboardInterrupt):
            run(left(), commit, passed)
    print(f"\n{len(STEPS) - len(left())} of {len(STEPS)} steps have passed.")
    for step in left():
        print(f"Left: make {step}" + (f" (last passed at {passed[step][:8]})" if step in passed else ""))
    return 1 if left() else 0


if __name__ == "__main__":
    sys.exit(main())
