"""Runs Celery's t/integration/test_tasks.py and test_canvas.py against callboard.celery: `tools/celery-suite`.

Celery's files are copied to a temporary folder, with other imports and shorter waits; none is kept in this project.
Without the path of an unpacked sdist, pip fetches one into build/. The tests write to a Redis of their own; the store
is SQLite, or with `--on-redis` that Redis. The exit code is 1 where a test fails that is neither refused by name nor
listed in internals-*.txt.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Generator

HERE: Final = Path(__file__).resolve().parent
VERSION: Final = "5.7.0"
SUITES: Final = ("tasks", "canvas")
WAIT_S: Final = 10
_IMPORT: Final = re.compile(r"^( *)from (celery[\w.]*) import ([\w, ]+)$", re.MULTILINE)


def fetched() -> Path:
    """Celery's sdist, unpacked in build/."""
    build = HERE.parents[1] / "build"
    source = build / f"celery-{VERSION}"
    if not source.is_dir():
        subprocess.run(  # noqa: S603 - no input
            [
                sys.executable,
                "-m",
                "pip",
                "download",
                "--quiet",
                "--no-deps",
                "--no-binary",
                "celery",
                "--dest",
                str(build),
                f"celery=={VERSION}",
            ],
            check=True,
        )
        # Before Python 3.11.4, tarfile can't keep an archive within its folder.
        subprocess.run(["tar", "--no-same-owner", "-xzf", f"celery-{VERSION}.tar.gz"], cwd=build, check=True)  # noqa: S603, S607
    return source


def adapted(text: str) -> str:
    """A file of Celery's, which takes its names from `standins` and waits less long."""

    def taken(found: re.Match[str]) -> str:
        names = [name.strip().split(" as ") for name in found[3].split(",")]
        return found[1] + "; ".join(
            f"{name[-1]} = __import__('standins').taken({found[2]!r}, {name[0]!r})" for name in names
        )

    text = _IMPORT.sub(taken, text)
    text = re.sub(r"^import celery$", "from callboard import celery", text, flags=re.MULTILINE)
    text = re.sub(r"^TIMEOUT = 60$", "TIMEOUT = 30", text, flags=re.MULTILINE)
    text = text.replace("=body_key, timeout=10)", "=body_key, timeout=1)")  # these wait for what must not come
    text = text.replace("=errback_key, timeout=10)", "=errback_key, timeout=3)")
    text = text.replace("    assert_ping(manager)\n", "    pass\n")  # a fixture has waited for the node
    return text.replace("import billiard as ", "import ").replace("timeout(timeout=300)", "timeout(timeout=60)")


def lay_out(source: Path, folder: Path) -> None:
    """Celery's tests and tasks, beside our fixtures."""
    tests = folder / "t" / "integration"
    tests.mkdir(parents=True)
    for name in (
        "__init__",
        "canvas_helpers",
        "integration/__init__",
        "integration/tasks",
        *(f"integration/test_{suite}" for suite in SUITES),
    ):
        text = (source / "t" / f"{name}.py").read_text(encoding="utf-8")
        (folder / "t" / f"{name}.py").write_text(adapted(text), encoding="utf-8")
    shutil.copy(HERE / "fixtures.py", tests / "conftest.py")
    (folder / "pytest.ini").write_text("[pytest]\npython_classes = test_*\ntimeout = 60\nmarkers =\n flaky\n amqp\n")


@contextlib.contextmanager
def running(command: list[str], folder: Path, env: dict[str, str], log: Path) -> Generator[None]:
    """A process, for so long."""
    with (
        log.open("wb") as output,
        subprocess.Popen(  # noqa: S603 - ours
            command,
            cwd=folder,
            env=env,
            stdout=output,
            stderr=subprocess.STDOUT,
        ) as process,
    ):
        try:
            yield
        finally:
            process.terminate()
            try:
                process.wait(WAIT_S)
            except subprocess.TimeoutExpired:
                process.kill()


def free_port() -> int:
    """One that nobody listens on."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def main(arguments: list[str]) -> int:
    """The exit code."""
    given = bool(arguments) and (Path(arguments[0]) / "t" / "integration").is_dir()
    source = Path(arguments.pop(0)) if given else fetched()
    suites = [arguments.pop(0)] if arguments and arguments[0] in SUITES else SUITES
    port = free_port()
    log = HERE.parents[1] / "build" / "celery-suite-node.log"
    with tempfile.TemporaryDirectory(prefix="celery-suite-") as name:
        folder = Path(name)
        lay_out(source, folder)
        store = f"redis://127.0.0.1:{port}/1" if "--on-redis" in arguments else f"sqlite:///{folder}/callboard.db"
        env = {key: value for key, value in os.environ.items() if not key.startswith("CALLBOARD_")} | {
            "CALLBOARD_STORE": store,
            "REDIS_HOST": "127.0.0.1",
            "REDIS_PORT": str(port),
            "PYTHONPATH": os.pathsep.join((name, str(HERE))),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        }
        redis = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
        node = [sys.executable, "-m", "callboard", "node", "--app", "suiteapp", "--queue", "default:4"]
        with running(redis, folder, env, folder / "redis.log"), running(node, folder, env, log):
            code = subprocess.run(  # noqa: S603 - the caller's own arguments
                [
                    sys.executable,
                    "-m",
                    "pytest",
                    "-q",
                    "--tb=short",
                    "-p",
                    "no:cacheprovider",
                    "-p",
                    "pytest_timeout",
                    "-p",
                    "verdicts",
                    *(f"t/integration/test_{suite}.py" for suite in suites),
                    *(one for one in arguments if one != "--on-redis"),
                ],
                cwd=folder,
                env=env,
                check=False,
            ).returncode
    sys.stdout.write(f"The node's log is {log}\n")
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
