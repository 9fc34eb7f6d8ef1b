"""Running the examples as a person does, in a folder of the test's own."""

from __future__ import annotations

import importlib.util
import os
import re
import signal
import subprocess
import sys
import uuid
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import leftovers
from clikit import Place
from kit import ROOT, eventually

if TYPE_CHECKING:
    from collections.abc import Iterator
    from contextlib import AbstractContextManager

    from clikit import NodeProcess

EXAMPLES = ROOT / "examples"
RUN_S = 100.0


class Program:
    """A running program; what it starts is known by a mark in the environment."""

    def __init__(self, *command: str | Path, folder: Path | None = None, env: dict[str, str] | None = None) -> None:
        mark = uuid.uuid4().hex
        self._mark = f"CALLBOARD_EXAMPLE_RUN={mark}".encode()
        self.process = subprocess.Popen(
            [sys.executable, *command],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            cwd=folder,
            env={**(os.environ if env is None else env), "CALLBOARD_EXAMPLE_RUN": mark},
            start_new_session=True,
        )

    def wait(self, code: int = 0, timeout_s: float | None = None) -> str:
        """Its output, once it ended with this code and nothing that it started runs."""
        output, _ = self.process.communicate(timeout=timeout_s or RUN_S)  # read here, since tests raise it
        assert self.process.returncode == code, output
        eventually(lambda: not self.left(), 10.0, "the example's processes have ended")
        return output

    def kill(self) -> None:
        """kill -9: the program, its node, and the node's worker processes."""
        while left := self.left():
            for pid in left:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        self.process.communicate(timeout=RUN_S)

    def left(self) -> list[int]:
        """Return its remaining processes."""
        found = (leftovers._read(entry, self._mark) for entry in Path("/proc").glob("[0-9]*"))
        return [process.pid for process in found if process is not None and process.marked]


@contextmanager
def running(*command: str | Path, folder: Path | None = None, env: dict[str, str] | None = None) -> Iterator[Program]:
    """A program that runs; killed at the end if it still does."""
    program = Program(*command, folder=folder, env=env)
    try:
        yield program
    finally:
        program.kill()


def started(name: str, *args: str, folder: Path | None = None) -> AbstractContextManager[Program]:
    """An example that runs; killed at the end if it still does."""
    return running(EXAMPLES / name / "run.py", *args, folder=folder)


def run_example(name: str, *args: str, code: int = 0, folder: Path | None = None) -> str:
    """Run an example to its end; its output."""
    with started(name, *args, folder=folder) as example:
        return example.wait(code)


def node_of(name: str, folder: Path) -> AbstractContextManager[NodeProcess]:
    """Run the node that an example's README asks for, in this folder."""
    readme = (EXAMPLES / name / "README.md").read_text()
    (flags,) = re.findall(r"^    callboard node --app jobs(.*)$", readme, re.MULTILINE)
    (folder / "jobs.py").write_text((EXAMPLES / name / "jobs.py").read_text())
    return Place(folder).node(*flags.split(), app="jobs")


def run_with_node(name: str, folder: Path, *args: str, code: int = 0) -> str:
    """Run an example to its end beside its node, and return its output."""
    with node_of(name, folder):
        return run_example(name, *args, code=code, folder=folder)


def load_jobs(name: str) -> Any:
    """An example's jobs module, under a name of its own: several of them are called jobs."""
    module_name = f"example_{name}_jobs"
    if module_name in sys.modules:
        return sys.modules[module_name]
    spec = importlib.util.spec_from_file_location(module_name, EXAMPLES / name / "jobs.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules[module_name] = module
    spec.loader.exec_module(module)
    return module
