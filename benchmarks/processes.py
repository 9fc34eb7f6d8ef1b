"""The processes of one contender: its agent, which pushes, and its workers."""

from __future__ import annotations

import json
import os
import select
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import measure
import nodejs
import ruby
import venvs
from contenders import NODE, RUBY
from peers.evidence import VARIABLE
from venvs import redacted_reason

if TYPE_CHECKING:
    from contenders import Contender

PEERS = Path(__file__).parent / "peers"
LAUNCH = Path(__file__).parent.parent / "tests" / "servers" / "launch.py"
END_S = 15.0
_PREFIXES = (
    "CALLBOARD_",
    "CELERY_",
    "PROCRASTINATE_",
    "OBAN_",
    "BENCH_",
    "RQ_",
    "QUEUE_",
    "DRAMATIQ_",
    "SIDEKIQ_",
    "TASKIQ_",
    "DBOS_",
    "RESTATE_",
    "GRANIAN_",
    "PGQUEUER_",
    "AWA_",
)
"""Variables of this process that would change a contender's settings."""


class Failed(Exception):
    """Raised when a contender does not do its work; says why."""


def environment(contender: Contender, url: str, evidence: Path) -> dict[str, str]:
    """Return the environment of a contender's processes."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(_PREFIXES)}
    path = os.pathsep.join([str(PEERS), *filter(None, [kept.pop("PYTHONPATH", "")])])
    own = {
        "BENCH_URL": url,
        VARIABLE: str(evidence),
        "PYTHONPATH": path,
        "PYTHONDONTWRITEBYTECODE": "",
        "CALLBOARD_STORE": url,
        **contender.variables,
    }
    if contender.environment == NODE:
        own["NODE_PATH"] = str(nodejs.modules())
    return {**kept, **own}


def program_of(contender: Contender) -> Path:
    """Return a contender's interpreter, with its packages. Raise Unavailable if it can't be installed."""
    if contender.python:
        return contender.python
    if contender.environment == RUBY:
        ruby.version(contender.package)
        return ruby.program()
    return nodejs.program() if contender.environment == NODE else venvs.python_of(contender.environment)


def version_of(contender: Contender) -> str:
    """Of its package. Raises Unavailable."""
    if contender.environment in {NODE, RUBY}:
        return (nodejs if contender.environment == NODE else ruby).version(contender.package)
    return venvs.versions(venvs.python_of(contender.environment)).get(contender.package, "?")


class Agent:
    """Pushes for a contender, in its own environment (peers/agent.py, peers/node/agent.cjs, peers/ruby/agent.rb)."""

    def __init__(self, program: Path, module: str, variables: dict[str, str], folder: Path) -> None:
        self._log = folder / "agent.log"
        agent = PEERS / {"node": "node/agent.cjs", "ruby": "ruby/agent.rb"}.get(program.name, "agent.py")
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                [str(program), str(agent), module],
                env=variables,
                cwd=folder,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )

    def order(self, do: str, within_s: float, **given: object) -> Any:
        """Have it do something; its answer.

        Raises:
            Failed: Raised when it fails, ends, or takes too long.
        """
        requests, answers = self._process.stdin, self._process.stdout
        try:
            print(json.dumps({"do": do, "with": given}), file=requests, flush=True)
        except BrokenPipeError:
            raise Failed(f"{do}: {last_line(self._log)}") from None
        if not select.select([answers], [], [], within_s)[0]:
            self._process.kill()  # it would not see the end of its input
            raise Failed(f"{do}: no end within {within_s:.0f} s")
        line = answers.readline() if answers else ""
        answer = json.loads(line) if line else {"failed": last_line(self._log)}
        if "failed" in answer:
            raise Failed(f"{do}: {redacted_reason(answer['failed'])}")
        return answer["answer"]

    def close(self) -> None:
        """End it."""
        with suppress(BrokenPipeError):
            self._process.stdin.close()
        try:
            self._process.wait(END_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._process.stdout.close()


class Workers:
    """A contender's worker processes, with all that they start."""

    def __init__(self, commands: list[list[str]], variables: dict[str, str], folder: Path) -> None:
        self._log = folder / "worker.log"
        self._started: list[subprocess.Popen[bytes]] = []
        with self._log.open("ab") as log:
            for command in commands:
                self._started.append(
                    subprocess.Popen(
                        [*_ending_with_us(), *command],
                        env=variables,
                        cwd=folder,
                        stdin=subprocess.DEVNULL,
                        stdout=log,
                        stderr=log,
                        start_new_session=True,
                    )
                )

    def check(self) -> None:
        """Raises Failed when one has ended."""
        for process in self._started:
            if process.poll() is not None:
                raise Failed(f"its worker ended with {process.returncode}: {last_line(self._log)}")

    def send_signal(self, number: int) -> None:
        """Signal the processes that were started, but not their children."""
        for process in self._started:
            process.send_signal(number)

    def suspend(self) -> None:
        """Send SIGSTOP and wait for its effect: threads go on until the one that got the signal is scheduled."""
        self.send_signal(signal.SIGSTOP)
        for process in self._started:
            if process.returncode is None:
                os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        self.check()

    def cpu_s(self) -> float:
        """CPU seconds that they have used."""
        return sum(measure.cpu_s(process.pid) for process in self._started)

    def memory(self) -> measure.Memory:
        """Of all of them."""
        return measure.memory([pid for process in self._started for pid in measure.tree(process.pid)])

    def stop(self) -> None:
        """End them as an operator would, and kill what stays."""
        everyone = [pid for process in self._started for pid in measure.tree(process.pid)]
        self.send_signal(signal.SIGTERM)
        end_s = time.monotonic() + END_S
        for process in self._started:
            with suppress(subprocess.TimeoutExpired):
                process.wait(max(0.1, end_s - time.monotonic()))
        for pid in everyone:
            if _session(pid) in {process.pid for process in self._started} | set(everyone):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        for process in self._started:
            process.wait()


def _ending_with_us() -> list[str]:
    """Return the prefix that ends a command when the benchmark is killed."""
    start = [sys.executable, "-I", "-S", str(LAUNCH)]
    return [*start, *map(str, (os.getpid(), os.getuid(), os.getgid(), int(signal.SIGTERM)))]


def _session(pid: int) -> int:
    """Of a live process; else 0: its number may be another's by now."""
    try:
        return os.getsid(pid)
    except ProcessLookupError:
        return 0


def last_line(log: Path) -> str:
    """Why a process ended, as its log has it."""
    return redacted_reason(log.read_text(errors="replace")[-20_000:]) if log.exists() else "it said nothing"
