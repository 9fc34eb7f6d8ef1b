"""A virtual environment with a copy of the package, in which bugs are planted. The working tree is only read."""

from __future__ import annotations

import json
import os
import shutil
import site
import subprocess
import sys
import sysconfig
import venv
from collections import Counter, defaultdict
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

SOURCES = ("core", "backends", "actors", "bootstrap")


class Run(NamedTuple):
    """What a run of pytest has shown."""

    exit_code: int
    failed: list[str]
    took_s: Counter[str]


class Sandbox:
    """Its Python imports the copy, and all else from this environment. So do the nodes that its tests start."""

    def __init__(self, folder: Path) -> None:
        """Make it in an empty folder."""
        self._folder = folder
        folder.chmod(0o755)  # some tests become another user
        venv.create(folder, symlinks=True)
        self._python = folder / "bin/python"
        self._packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))
        (self._packages / "outer.pth").write_text(f"import site; site.addsitedir({site.getsitepackages()[0]!r})\n")
        for name in ("mutation_probe.py", "mutation_plugin.py"):
            shutil.copy(Path(__file__).with_name(name), self._packages)
        for name in filter(os.path.isdir, SOURCES):
            shutil.copytree(name, self._copy_of(name), ignore=shutil.ignore_patterns("__pycache__"), dirs_exist_ok=True)
        self._link_commands()

    def _link_commands(self) -> None:
        """Give it this environment's commands, such as `callboard`, each on its own Python."""
        outer = Path(sys.executable).parent
        for command in outer.iterdir():
            own = self._python.with_name(command.name)
            if own.exists() or not command.is_file():
                continue
            with command.open("rb") as file:
                is_script = file.read(2) == b"#!"
            if is_script:
                own.write_bytes(command.read_bytes().replace(os.fsencode(outer), os.fsencode(own.parent)))
                own.chmod(0o755)
            else:
                own.symlink_to(command)

    def _copy_of(self, path: str) -> Path:
        return self._packages / "callboard" / path.removeprefix("bootstrap").lstrip("/")

    def write(self, path: str, source: str) -> None:
        """Replace the copy of a source file."""
        copy = self._copy_of(path)
        copy.write_text(source)
        for cached in copy.parent.glob(f"__pycache__/{copy.stem}.*"):  # it may have the same size and second
            cached.unlink()

    def pytest(self, arguments: Sequence[str], *, cases: Sequence[str] = (), timeout_s: float | None = None) -> Run:
        """Run pytest: aloud on all that the arguments choose, or silently on the given cases, in their order.

        Raises:
            subprocess.TimeoutExpired: It took longer than `timeout_s`.
        """
        results = self._folder / "results.jsonl"
        results.write_text("")
        (self._folder / "wanted.json").write_text(json.dumps(cases))
        own = {"HYPOTHESIS_STORAGE_DIRECTORY": str(self._folder / "hypothesis"), "PYTHONDONTWRITEBYTECODE": ""}
        env = {name: value for name, value in os.environ.items() if name not in {"PYTHONPATH", "PYTEST_XDIST_WORKER"}}
        options = ["-q", "-p", "mutation_plugin", "-o", f"cache_dir={self._folder / 'cache'}", "--hypothesis-seed=0"]
        done = subprocess.run(  # noqa: S603 - our own tests
            [self._python.with_name("pytest"), *options, *arguments],
            env=env | own,
            stdout=subprocess.DEVNULL if cases else None,
            stderr=subprocess.STDOUT,
            timeout=timeout_s,
            check=False,
        )
        run = Run(done.returncode, [], Counter())
        for case, has_failed, took_s in map(json.loads, results.read_text().splitlines()):
            run.took_s[case] += took_s
            if has_failed:
                run.failed.append(case)
        return run

    def reached(self) -> dict[int, set[str]]:
        """Return the cases that have reached each probe. The empty name stands for code that ran outside any test."""
        log = self._folder / "reached"
        cases = defaultdict(set)
        for note in log.read_text().splitlines() if log.exists() else ():
            number, _, case = note.partition(" ")
            cases[int(number)].add(case)
        return cases

    def remove_run_folders(self) -> None:
        """Remove what the last failed runs have kept for a reader: see tests/support/runfolder.py."""
        kept = self._folder / "cache/v/callboard/folders"
        for folder in json.loads(kept.read_text()) if kept.exists() else ():
            shutil.rmtree(folder, ignore_errors=True)
