"""Nodes on the lab's hosts, the mixed load on them, and the record of faults."""

import json
import os
import signal
import sys
import threading
import time
from concurrent.futures import Future
from contextlib import contextmanager
from pathlib import Path

import lab_app as app
from kit import eventually
from lab_ledger import Effect, Excuse, ledger_errors, repeated, stalled_s
from lab_network import say, send_signal
from lab_servers import WAIT_S

import callboard
from callboard.core.errors import StoreReset

IN_FLIGHT_S = 3.0
"""Time before a node's loss from which its effects may be unrecorded."""
STARTING_MAX = 4


class Cluster:
    """Nodes with default settings, but a short pause before retries. `report` has the lines to show."""

    def __init__(self, network, size):
        self.network, self.size = network, size
        self.nodes, self.report, self.excuses = {}, [], []
        self.may_exit = False
        self._events, self._offsets, self._exits = [], {}, []
        app.LEDGER.touch()

    def open(self, store, backend=None, nodes=3, flags=(), **variables):
        """Start nodes on a store. The first one leads."""
        os.environ.update(CALLBOARD_STORE=store, **({"CALLBOARD_CLUSTER": backend} if backend else {}))
        self.store = store
        for number in range(1, nodes + 1):
            self.start(f"n{number}", *flags, **variables)
            self.wait(lambda: self.events("dispatcher.term_begun") and len(self._starting()) < STARTING_MAX, "a start")
        self.wait_for_nodes()
        say(f"{nodes} nodes run")

    def start(self, host, *flags, release="", **variables):
        """Start a node. As under a service manager, it is restarted if it exits by itself."""
        path = os.pathsep.join(filter(None, (release, str(Path(__file__).parent))))
        process = self.nodes[host] = self.network.start(
            host,
            sys.executable,
            "-m",
            "callboard",
            "node",
            "--app",
            "lab_app",
            "--node-id",
            host,
            "--retry-after",
            "3",
            *flags,
            PYTHONPATH=path,
            **variables,
        )

        def supervise():
            code = process.wait()
            if self.nodes.get(host) is process:
                self._exits.append(f"{host} exited with {code}")
                say(self._exits[-1])
                self.start(host, *flags, release=release, **variables)

        threading.Thread(target=supervise, daemon=True).start()

    def stop(self, host, number=signal.SIGTERM):
        process, at_s = self.nodes.pop(host), time.time()
        send_signal(process, number)
        code = process.wait(WAIT_S)
        if number == signal.SIGKILL:
            self.excuses.append(Excuse(host, at_s - IN_FLIGHT_S, time.time()))
        else:
            assert code == 0, f"{host} stopped with {code}"

    def wait(self, predicate, what):
        return eventually(predicate, WAIT_S, what)

    def events(self, *names, **fields):
        """Return the logged events with any of these names and all of these fields, in order for each node."""
        for log in self.network.logs.glob("n*.log"):
            with log.open("rb") as file:
                file.seek(self._offsets.setdefault(log, 0))
                lines = [line for line in file.read().splitlines(keepends=True) if line.endswith(b"\n")]
            self._offsets[log] += sum(map(len, lines))
            self._events += [json.loads(line) for line in lines if line.startswith(b"{")]
        return [one for one in self._events if one["event"] in names and fields.items() <= one.items()]

    def leader(self):
        return max(self.events("dispatcher.term_begun"), key=lambda one: one["time"])["node"]

    def _starting(self):
        """Return the nodes without a live session."""
        ended = {one["session"] for one in self.events("dispatcher.session_ended", "heartbeat.session_closed")}
        latest = {one["node"]: one["session"] for one in self.events("heartbeat.session_opened")}
        return [host for host in list(self.nodes) if host not in latest or latest[host] in ended]

    def wait_for_nodes(self):
        self.wait(lambda: not self._starting(), "all nodes have a session")

    def effects(self):
        lines = app.LEDGER.read_text().split("\n")[:-1]
        return sorted((Effect(*json.loads(line)) for line in lines), key=lambda one: one.ended_s)

    def wait_for_progress(self, rounds=2):
        """Wait until jobs have run that were pushed after this call."""
        first = self.load.rounds + rounds

        def has_run():
            if self.load.ended.done():
                self.load.ended.result()
            return any(one.kind == "plain" and one.number >= first for one in self.effects())

        self.wait(has_run, "new jobs run")

    def begin_load(self, long_jobs=0.3):
        self.load = Load(self.store, long_jobs)
        self.wait_for_progress()

    @contextmanager
    def fault(self, what):
        """Report the longest stall from the start of the block until the cluster has recovered from it."""
        say(what)
        from_s, known = time.time(), len(self.events("dispatcher.session_ended"))
        yield
        self.wait_for_progress()
        self.wait_for_nodes()
        self.excuses += [
            Excuse(one["of_node"], from_s - IN_FLIGHT_S, time.time())
            for one in self.events("dispatcher.session_ended")[known:]
        ]
        self.report.append(f"{what}: {stalled_s(self.effects(), from_s, time.time()):.0f} s without progress")

    def check(self, may_lose=frozenset(), ejected=()):
        """End the load, let its jobs finish, and check everything. The rounds in `may_lose` may be incomplete."""
        load = self.load
        load.stop()
        load.insist(lambda queue: callboard.Scheduler(queue).sync("lab"))
        self.wait(
            lambda: not (stats := load.insist(lambda queue: queue.stats())).pending_jobs + stats.processing_jobs,
            "all jobs end",
        )
        optional = {one for one in load.expected if one[0] != "long" and one[1] in may_lose}
        optional |= {("long", number) for at in may_lose for number in load.long_numbers(at)}
        deadline_s = time.monotonic() + 20  # a compensation is no job until the leader has seen the failure
        self.wait(
            lambda: load.expected - optional <= {one[:2] for one in self.effects()} or time.monotonic() > deadline_s,
            "the last compensations",
        )
        effects = self.effects()
        errors = ledger_errors(effects, load.expected, self.excuses, optional) + load.errors(may_lose)
        errors += [
            f"{one['of_node']} was ejected"
            for one in self.events("dispatcher.node_ejected")
            if one["of_node"] not in ejected
        ]
        if not self.may_exit:
            errors += self._exits
        if not any(one.kind == "tick" for one in effects):
            errors.append("cron never fired")
        assert not errors, "\n".join(errors[:20])
        self.report.append(
            f"ledger: {len(effects):,} effects on {len({one.host for one in effects})} nodes, "
            f"{len(load.expected - {one[:2] for one in effects})} missing, {len(repeated(effects))} repeated; "
            f"terms: {len(self.events('dispatcher.term_begun'))}, expired sessions: "
            f"{len(self.events('dispatcher.session_ended'))}, exits: {len(self._exits)}"
        )


class Load:
    """A round of one job of each kind every second, and a cron tick. A push is repeated until it is acknowledged."""

    def __init__(self, store, long_jobs):
        self._store, self._long_jobs = store, long_jobs
        self.queue = callboard.connect(store)
        self.rounds, self.expected = 0, set()
        self.ended, self._stopping = Future(), threading.Event()
        scheduler = callboard.Scheduler(self.queue)
        scheduler.add(app.tick.bind(), "@every 1s", name="tick")
        scheduler.sync("lab")
        threading.Thread(target=self._run, daemon=True).start()

    def insist(self, call):
        deadline_s = time.monotonic() + WAIT_S
        while True:
            try:
                return call(self.queue)
            except callboard.QueueError as error:
                say(f"the producer got {type(error).__name__}: {error}"[:200])
                if time.monotonic() > deadline_s:
                    raise
                if isinstance(error, StoreReset):
                    self.queue = callboard.connect(self._store)
                time.sleep(0.5)

    def long_numbers(self, number):
        return range(int(number * self._long_jobs), int((number + 1) * self._long_jobs))

    def _round(self, number):
        jobs = [one.bind(number) for one in (app.plain, app.keyed, app.steps, app.saga)]
        jobs += [app.deposit.bind(number % 2, number), *map(app.long.bind, self.long_numbers(number))]
        for at, job in enumerate(jobs):
            self.insist(lambda queue, job=job, at=at: queue.push(job, id=f"job-{number}-{at}"))
        self.insist(lambda queue: queue.post(app.reader.bind(), number, id=f"message-{number}"))
        self.expected.update((kind, number) for kind in ("plain", "keyed", "deposit", "before", "after", "pay"))
        self.expected.update(("long", one) for one in self.long_numbers(number))
        if number % 2:
            self.expected.add(("refund", number))

    def _run(self):
        try:
            next_s = 0.0
            while not self._stopping.wait(max(0.0, next_s - time.monotonic())):
                next_s = time.monotonic() + 1
                self._round(self.rounds)
                self.rounds += 1
        except Exception as error:  # noqa: BLE001 - the scenario's thread raises it
            self.ended.set_exception(error)
        else:
            self.ended.set_result(None)

    def stop(self):
        self._stopping.set()
        self.ended.result()

    def errors(self, may_lose):
        """Check the states, which must have each number once and in order, and the failed jobs."""
        every, errors = range(self.rounds), []
        for key, numbers in {"account:0": every[::2], "account:1": every[1::2], "inbox": every}.items():
            seen = self.insist(lambda queue, key=key: queue.state(key)).get("seen", [])
            if seen != [number for number in numbers if number in seen or number not in may_lose]:
                errors.append(f"the state of {key} is {seen}")
        return errors + [
            f"{one.id} failed with {one.error_kind}"
            for one in self.queue.failed.list(limit=1_000)
            if one.error_kind != "PermanentError"
        ]
