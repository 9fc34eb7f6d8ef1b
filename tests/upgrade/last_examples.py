"""The last release's manual and examples, with the tests that ran them, laid over a copy of the working tree."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree as ET

from kit import ROOT, require
from old_version import HERE, LAST

LISTS = tomllib.loads((HERE / "last_examples.toml").read_text())
TESTS: dict[str, str] = LISTS["tests"]
"""The release's test files, each with the `-k` expression for its tests of examples."""
_PROGRAMS = ("README.md", "docs", "examples")
_GIT = ("git", "-c", "user.name=tests", "-c", "user.email=tests@localhost", "-c", "commit.gpgsign=false")


class Edit(NamedTuple):
    """A replacement in a file of the release."""

    file: str
    old: str
    new: str

    def apply(self, folder: Path) -> None:
        text = (folder / self.file).read_text()
        assert self.old in text, f"the release's {self.file} has no {self.old!r}"
        (folder / self.file).write_text(text.replace(self.old, self.new))


class Difference(NamedTuple):
    """A test of the release that is meant to fail; see last_examples.toml."""

    file: str
    test: str
    error: str
    step: str
    edits: tuple[Edit, ...]


REPAIRS = [Edit(*edit) for edit in LISTS["repairs"]]
DIFFERENCES = [
    Difference(**entry | {"edits": tuple(Edit(*edit) for edit in entry.get("edits", ()))})
    for entry in LISTS.get("difference", ())
]


def lay_out(folder: Path) -> None:
    """Fill a folder. The package and the tests' helpers are today's."""
    is_here = not subprocess.run(["git", "cat-file", "-e", LAST], cwd=ROOT, capture_output=True, check=False).returncode
    require(is_here, f"commit {LAST} is not here: run the tests in a whole clone (`git fetch --unshallow`)")
    names = subprocess.check_output(["git", "ls-files", "-z", "-co", "--exclude-standard"], cwd=ROOT, text=True)
    for name in map(Path, filter(None, names.split("\0"))):
        # The Makefile would rebuild what the links below lead to.
        if name.parts[0] not in {*_PROGRAMS, "Makefile"} and (ROOT / name).is_file():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, folder / name)
    archive = subprocess.check_output(["git", "archive", LAST, *_PROGRAMS, *TESTS], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
    for repair in REPAIRS:
        assert repair.file in TESTS, "only a test is repaired: an example that needs an edit is a difference"
        repair.apply(folder)
    for command in ("init -q", "add .", "commit -qm today"):  # the tutorial installs from a repository
        subprocess.run([*_GIT, *command.split()], cwd=folder, check=True)
    (folder / ".venv").symlink_to(sys.prefix)
    (folder / "build").symlink_to(ROOT / "build")


def run(folder: Path, *arguments: str) -> dict[str, str | None]:
    """Run pytest there. Return each test's error by its name: empty if it has passed, None if it was skipped."""
    report = folder.with_name("report.xml")
    # Without today's `addopts`, since the release's tests may have markers that are gone.
    command = [sys.executable, "-m", "pytest", "-q", "-o", "addopts=", f"--junitxml={report}", *arguments]
    env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    code = subprocess.run(command, cwd=folder, env=env, check=False).returncode
    errors: dict[str, str | None] = {}
    for case in ET.parse(report).iter("testcase"):  # noqa: S314 - pytest has just written it
        problems = [*case.iter("failure"), *case.iter("error")]
        error = (errors.get(case.attrib["name"]) or "") + "".join(map(_error_of, problems))
        errors[case.attrib["name"]] = error or (None if case.find("skipped") is not None else "")
    assert code in {0, 1, 5}, "pytest could not run the release's tests: they may need a repair in last_examples.toml"
    return errors


def _error_of(problem: ET.Element) -> str:
    """Return the whole error, which the message may cut short, but not the source lines around it."""
    lines = [line[1:].strip() for line in (problem.text or "").splitlines() if line.startswith("E ")]
    return "\n".join(lines) or problem.attrib["message"]


def complaints(errors: dict[str, str | None], intended: list[Difference]) -> list[str]:
    """Return what differs without an entry, and the entries that do not describe what happens."""
    expected = {one.test: one.error for one in intended}
    found = []
    for test, error in errors.items():
        if test not in expected and error:
            found.append(f"{test} fails, and no entry allows that: {error}")
        elif test in expected and error == "":
            found.append(f"{test} passes: delete its entry")
        elif test in expected and error and expected[test] not in error:
            found.append(f"{test} fails without {expected[test]!r}: {error}")
    return found
