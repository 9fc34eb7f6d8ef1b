"""Programs on two real nodes, many at a time. Crashes are SIGKILL, and timeouts and transactions are real."""

from __future__ import annotations

import json
import socketserver
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from queue import SimpleQueue

import psycopg
from clikit import NodeProcess, Place
from durable_jobs import NODE_TIMER_S, TIMEOUTS_S
from durable_programs import SPARED, STOPPED
from durable_world import ASLEEP, ENDED, World
from kit import eventually

import callboard

AT_A_TIME = 6
DEADLINE_S = 60
"""For the next thing to happen in a program."""


class NodeWorld(World):
    def __init__(self, model, cluster, name, queue_name):
        super().__init__(model, cluster.client, name, queue_name)
        self.cluster = cluster

    def timeout_s(self, label):
        """Give a job that is to time out little more than its steps' own timers take."""
        if not any(action == "timeout" and point.job == label for action, point in self.program.disturbances):
            return TIMEOUTS_S[-1]
        timers = len(self.model.effects[label + STOPPED])
        return next(one for one in TIMEOUTS_S if one >= TIMEOUTS_S[0] + timers * NODE_TIMER_S)

    def wait_until(self, condition, what):
        eventually(condition, DEADLINE_S, what)

    def begin(self, label, *more):
        """Hold a race's slow child until the fast one sleeps, so that no cancel finds that one running."""

        def is_ready():
            has_started = (self.ids.get(fast), (fast, "gate", "start")) in self.sent
            return has_started or (fast in self.questions and self.status(fast) in ASLEEP)

        if label.endswith(" slow"):
            fast = label.removesuffix("slow") + "fast"
            self.wait_until(is_ready, f"{fast} sleeps")
        return super().begin(label, *more)

    def reach_later(self, *point):
        threading.Thread(target=self.reach, args=point).start()

    def operate_all(self, actions, point):
        """Let no job start between two actions."""
        if pauses := len(actions) > 1 and point.phase != "pushed":
            self.client.pause(self.queue_name)
        super().operate_all(actions, point)
        cancelled = self.model.cues[point].cancelled
        self.wait_until(lambda: all(self.status(one) in ENDED for one in cancelled), f"{cancelled} are cancelled")
        if pauses:
            self.client.resume(self.queue_name)

    def execute(self):
        self.client.pause(self.queue_name)
        self.start()
        self.client.resume(self.queue_name)
        self.work_until(lambda: "reuser" in self.ids or self.operations or self.status("main") in ENDED)
        self.reach("main", "ended")
        if cue := self.model.cues.get(("main", "settled", "")):
            self.work_until(lambda: self.has_caught_up("main", cue) and self.is_idle())
            self.reach("main", "settled")
        effects = sum(map(len, self.model.effects.values()))
        self.work_until(lambda: len(self.log) >= effects and self.is_idle() and self.agrees())

    def agrees(self):
        try:
            return not self.differences(self.model)
        except callboard.NotFound:  # the program's last prune came between two reads
            return False

    def work_until(self, condition):
        while not condition():
            effects = len(self.log)
            self.wait_until(lambda n=effects: self.answer() or len(self.log) > n or condition(), "the program goes on")

    def is_idle(self):
        return not any(
            row.delayed or row.ready or row.running or row.assigned
            for row in self.queue.store.counts([self.queue_name])
        )

    def rows(self):
        if self.cluster.database is None:
            return []
        found = self.cluster.database.execute("SELECT line FROM ledger WHERE world = %s", [self.name])
        return [line for (line,) in found]


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        if line := self.rfile.readline():
            name, method, *arguments = json.loads(line)
            answer = getattr(self.server.worlds[name], method)(*arguments)
            with suppress(BrokenPipeError):  # the job was stopped meanwhile
                self.wfile.write(json.dumps(answer).encode() + b"\n")


class Server(socketserver.ThreadingUnixStreamServer):
    request_queue_size = 100


class Cluster(ExitStack):
    """Two nodes in the current folder. Each running program has a queue of its own, which it may purge."""

    def start(self, url):
        self.client, self.database = self.enter_context(callboard.Client(url)), None
        self.callback(self.client.queue.close)
        if url.startswith("postgresql"):
            self.database = self.enter_context(psycopg.connect(url, autocommit=True))
            self.database.execute("CREATE TABLE ledger (world text, line text)")
        server = self.enter_context(Server("worlds.sock", Handler))
        self.worlds = server.worlds = {}
        threading.Thread(target=server.serve_forever).start()
        self.callback(server.shutdown)
        self.queues = SimpleQueue()
        for name in (names := [f"queue-{number}" for number in range(AT_A_TIME)]):
            self.queues.put(name)
        pool = ",".join(f"{name}=1" for name in (*names, SPARED)) + f":{AT_A_TIME}"
        env = Place(Path.cwd()).env | {
            "CALLBOARD_STORE": url,
            "DATABASE_URL": url,
            "PYTHONPATH": str(Path(__file__).parent),
        }
        self.nodes = []
        for name in ("first", "second"):
            flags = ("--app", "durable_node_app", "--node-id", name, "--queue", pool, "--stop-grace", "1")
            self.nodes.append(self.enter_context(closing(NodeProcess(Path.cwd(), flags, env, ("-m", "callboard")))))
            self.callback(self.nodes[-1].stop)
            self.nodes[-1].wait_event("node.ready", DEADLINE_S)

    def differences(self, name, model):
        world = self.worlds[name] = NodeWorld(model, self, name, self.queues.get())
        try:
            world.execute()
        except AssertionError as error:
            return [str(error), *world.differences(model)]
        finally:
            self.client.purge(world.queue_name)
            self.queues.put(world.queue_name)
        return []

    def differences_of_all(self, models):
        """Run the programs of these seeds. One that prunes runs alone, because a prune reaches every queue."""

        def run(seed):
            return seed, self.differences(f"seed-{seed}", models[seed])

        alone = [seed for seed, model in models.items() if "prune" in dict(model.program.disturbances)]
        with ThreadPoolExecutor(AT_A_TIME) as threads:
            found = dict(threads.map(run, [seed for seed in models if seed not in alone]))
        found |= map(run, alone)
        for seed, model in models.items():  # nothing may have happened since
            world = self.worlds[f"seed-{seed}"]
            if not found[seed] and len(world.log) != sum(map(len, model.effects.values())):
                found[seed] = world.differences(model)
        return {seed: lines for seed, lines in found.items() if lines}
