"""Nodes and producers of two versions on the store that the environment names, in the current folder."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from clikit import NodeProcess

OLD, NEW = BOTH = ("old", "new")
OTHER = {OLD: NEW, NEW: OLD}
DEADLINE_S = 120.0
PROGRAMS = ("side_app.py", "side_producer.py")
_PATIENT = ("--lease-ttl", "600", "--session-ttl", "600", "--timeout", "3600")
"""A machine that stalls ends no term, no session and no job."""
_PRINTS_ITS_SOURCE = (
    "-c",
    """
import json, runpy, sys, callboard
print(json.dumps({"event": "source", "level": "info", "file": callboard.__file__}), file=sys.stderr, flush=True)
runpy.run_module("callboard", run_name="__main__")
""",
)


class Producer:
    """A program that pushes jobs, and stays open as a web server would."""

    def __init__(
        self, version: str, env: dict[str, str], program: str = "side_producer.py", folder: Path = Path()
    ) -> None:
        self._errors = folder / f"{version}-producer.txt"
        with self._errors.open("w") as errors:
            self._process = subprocess.Popen(
                [sys.executable, program],
                cwd=folder,
                env=env,
                text=True,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
            )

    def __call__(self, *call: object) -> Any:
        """Call the function of that name there, and return its result."""
        print(json.dumps(call), file=self._process.stdin, flush=True)
        answer = self._process.stdout.readline()
        assert answer, f"{call} in {self._errors}: {self._errors.read_text()}"
        return json.loads(answer)

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()


class Cluster(ExitStack):
    """A producer and a worker of each version, and nodes that only lead: so no job is stopped with a leader.

    A worker is named as its version. It serves the queue of that name, and the queue `shared`.
    """

    def __init__(self, old_source: Path) -> None:
        super().__init__()
        self._old_source = old_source
        env = os.environ | {"OLD_SOURCE": f"{old_source}{os.sep}"}
        # The first old process that needs a module compiles it for the others.
        self._env = {NEW: env, OLD: env | {"PYTHONPATH": str(old_source), "PYTHONDONTWRITEBYTECODE": ""}}
        self.producers: dict[str, Producer] = {}
        self.nodes: dict[str, NodeProcess] = {}
        self.workers: list[str] = []
        self.leader = ""

    def start_producer(self, version: str) -> None:
        self.producers[version] = self.enter_context(closing(Producer(version, self._env[version])))
        assert self.producers[version]("version") == version, f"the {version} producer runs the other source"

    def start_worker(self, version: str, *flags: str) -> None:
        # Beside the two that hold the key, there is room for one too many, and for the other work.
        node = self._start(version, version, "--role", "worker", "--queue", f"{version}=1,shared=1:4", *flags)
        node.wait_event("node.ready", DEADLINE_S)
        self.workers.append(version)

    def start_candidate(self, version: str, name: str) -> None:
        self._start(version, name, "--role", "leader")

    def _start(self, version: str, name: str, *flags: str) -> NodeProcess:
        flags = ("--app", "side_app", "--node-id", name, *_PATIENT, *flags)
        program = _PRINTS_ITS_SOURCE if version == OLD else ()
        node = self.nodes[name] = NodeProcess(Path.cwd(), flags, self._env[version], program)
        self.callback(node.close)
        if version == OLD:  # each job's result shows that of its worker process
            file = Path(node.wait_event("source", DEADLINE_S)["file"])
            assert file.is_relative_to(self._old_source), f"{name} runs {file}"
        node.wait_event("heartbeat.session_opened", DEADLINE_S)
        return node

    def hand_over_to(self, name: str) -> None:
        """Stop the leader gracefully; the only candidate takes over."""
        if self.leader:
            assert "elector.elected" not in [event["event"] for event in self.nodes[name].events], "two leaders"
            self.stop(self.leader)
        self.nodes[name].wait_event("dispatcher.term_begun", DEADLINE_S)
        self.leader = name
        seen = [producer("leader") for producer in self.producers.values()]
        assert seen == [name, name], f"{name} leads, and the producers see {seen}"

    def stop(self, name: str) -> None:
        self.nodes[name].signal(signal.SIGTERM)
        assert self.nodes[name].wait(DEADLINE_S) == 0, self.nodes[name].events[-5:]
        self.workers = [worker for worker in self.workers if worker != name]

    def give_jobs_to(self, *workers: str) -> None:
        """Drain the other worker, by the producer that is not of its version."""
        for worker in self.workers:
            self.producers[OTHER[worker]]("drain", worker, worker not in workers)

    def complaints(self) -> list[object]:
        """Errors that nodes have logged, what they could not read, and what they printed that is no event."""
        found: list[object] = [(name, line) for name, node in self.nodes.items() for line in node.other]
        return found + [
            event
            for node in self.nodes.values()
            for event in node.events
            if event["level"] in {"error", "critical"} or "unreadable" in event["event"]
        ]
