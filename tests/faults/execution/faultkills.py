"""A load of jobs, and killing the processes that run it."""

from __future__ import annotations

import math
import signal
from dataclasses import dataclass

from faulthistory import read_evidence
from faultkit import FULL, boot_s, halt, send


@dataclass(frozen=True)
class Load:
    """The workload and the kills."""

    jobs: int
    seconds: float
    nodes: int
    slots: int
    kills: int
    every_s: float
    child_every_s: float = math.inf
    finish_s: float = 60.0 if FULL else 40.0


STARTING = 0.1
RECENT_BYTES = 4_000
"""Of a node's evidence: what its worker processes do now is in its last lines."""


class Killer:
    """Kills nodes and worker processes on time until all of its kills are done, as many of each."""

    def __init__(self, fleet, load) -> None:
        self.fleet = fleet
        self.load = load
        self.next_node_s = boot_s() + load.every_s
        self.next_child_s = boot_s() + load.child_every_s
        self.left = load.kills
        self.children = []

    def done(self):
        """Do what is due; whether all was done, or there is nothing left to kill a worker process in."""
        if boot_s() >= self.next_child_s and self._kill_child():
            self.next_child_s = boot_s() + self.load.child_every_s
        if self.left and boot_s() >= self.next_node_s and (node := self._choose_node()):
            self.next_node_s += self.load.every_s
            self.left -= 1
            self._kill_node(node)
        enough = self.load.child_every_s == math.inf or len(self.children) >= self.load.kills
        return not self.left and (enough or not self.fleet.file.unfinished())

    def _choose_node(self):
        """The first is one within a job, if there is one now: on a busy machine, a few random kills may hit none."""
        fleet = self.fleet
        ended = [node.label for node in fleet.nodes.values() if not node.alive]
        assert not ended, f"{ended} ended by themselves"
        nodes = list(fleet.nodes.values())
        if self.left == self.load.kills and fleet.file.unfinished():
            run = self._halt_in_job()
            return run and next(node for node in nodes if node.label == run.node)
        at_work = [node for node in nodes if fleet.file.offers(node.pid)]
        rarely = fleet.chance.random() < STARTING  # one that is only starting may be struck as well
        return fleet.chance.choice(nodes if rarely or not at_work else at_work)

    def _kill_node(self, node):
        fleet = self.fleet
        fleet.kill(node)
        del fleet.nodes[node.name]
        same_name = fleet.chance.random() < 0.5  # it waits until its namesake's session is over; another joins at once
        fleet.start(node.name if same_name else f"{node.name}x", ready=False)

    def _kill_child(self):
        """Kill a worker process within a job: that job is an attempt, nothing else is touched."""
        if run := self._halt_in_job():
            self.children.append(run)
            send(run.pid, signal.SIGKILL)
        return run is not None

    def _halt_in_job(self):
        """Stop a worker process, and return its run if that goes on. A job may end between a check and a kill."""
        inside = [run for run in self._inside() if any(node.label == run.node for node in self.fleet.nodes.values())]
        if not inside:
            return None
        run = self.fleet.chance.choice(inside)
        if not halt(run.pid) or run not in self._inside():
            send(run.pid, signal.SIGCONT)
            return None
        return run

    def _inside(self):
        return [run for run in read_evidence(self.fleet.folder, RECENT_BYTES) if run.end_s is None]
