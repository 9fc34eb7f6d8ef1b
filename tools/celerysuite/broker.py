"""Runs Celery's test_tasks.py and test_canvas.py on `callboard://`: `tools/celery-broker-suite`.

Their tasks run on Celery's own test worker or, with `--node`, on `callboard node --celery`.
The tests get one edit: those that skip themselves unless the result backend is Redis run on ours too. They write to a
Redis of their own; the store is SQLite, or with `--on-redis` that Redis. No test is run twice. The exit code is 1 if a
test does not pass, and broker-exceptions.txt does not list it.
"""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Final

import pinned
from servers import packages, redisserver

if TYPE_CHECKING:
    from collections.abc import Generator

HERE: Final = Path(__file__).resolve().parent
VERSION: Final = "5.7.0"
SUITES: Final = ("tasks", "canvas")
WAIT_S: Final = 10
_ONLY_REDIS: Final = re.compile(r"""(result_backend\.startswith\(\(?)["']redis["']""")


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
        shutil.unpack_archive(build / f"celery-{VERSION}.tar.gz", build)
    return source


@contextmanager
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
    """Return the exit code."""
    given = bool(arguments) and (Path(arguments[0]) / "t" / "integration").is_dir()
    source, port = Path(arguments.pop(0)) if given else fetched(), free_port()
    on_node = "--node" in arguments
    log = HERE.parents[1] / "build" / "celery-broker-suite-node.log"
    with tempfile.TemporaryDirectory(prefix="celery-suite-") as name:
        folder = Path(name)
        shutil.copytree(source / "t", folder / "t")
        files = [folder / "t" / "integration" / f"test_{suite}.py" for suite in SUITES]
        for file in files:
            file.write_text(_ONLY_REDIS.sub(r'\1"callboard"', file.read_text("utf-8")), "utf-8")
        (folder / "pytest.ini").write_text(
            "[pytest]\npython_classes = test_*\ntimeout = 300\nmarkers =\n flaky\n amqp\n"
        )
        store = (
            f"redis://127.0.0.1:{port}/1?durable=no"
            if "--on-redis" in arguments
            else f"sqlite:///{folder}/callboard.db"
        )
        env = {key: value for key, value in os.environ.items() if not key.startswith(("CALLBOARD_", "CELERY_"))} | {
            "CALLBOARD_STORE": store,
            "REDIS_HOST": "127.0.0.1",
            "REDIS_PORT": str(port),
            "WORKER_LOGLEVEL": "INFO",  # two tests read the log
            "TEST_BROKER": "callboard://",
            "TEST_BACKEND": "callboard://",
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "PYTHONPATH": os.pathsep.join((name, str(HERE), pinned.packages("broker"))),
        }
        programs = packages.find(redisserver.RECIPE)
        redis = [programs["redis-server"], "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
        node = [sys.executable, "-m", "callboard", "node", "--celery", "broker_suite_app"]
        with (
            running(redis, folder, programs.environment(), folder / "redis.log"),
            running(node, folder, env, log) if on_node else nullcontext(),
        ):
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
                    "celery.contrib.pytest",
                    "-p",
                    "broker_plugin",
                    *(("-p", "broker_node_plugin") if on_node else ()),
                    *files,
                    *(one for one in arguments if one not in ("--on-redis", "--node")),
                ],
                cwd=folder,
                env=env,
                check=False,
            ).returncode
    if on_node:
        sys.stdout.write(f"The node's log is {log}\n")
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
