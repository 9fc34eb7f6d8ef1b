"""One contender runs the loads of an ordinary day once, with the same nodes."""

from __future__ import annotations

import os
import statistics
import time
from contextlib import ExitStack, closing
from dataclasses import replace
from urllib.parse import urlsplit

import measure
import psycopg
import steady
import venvs
from network import Latency
from processes import PEERS, Failed, Workers
from steady import Load
from trial import Trial, Watch

PROBE = Load("probe", 400, duration_s=0.12, job_s=0.2)
"""Enough work to fill all slots twice."""
WARM_S = 1.0
SETTLE_S = 0.2
"""The time for the last jobs to end, and for their ends to be stored."""


class SteadyTrial(Trial):
    """A trial of the loads in steady.py."""

    def run(self) -> None:
        """Measure the contender's loads. After a failure, the earlier ones stay in `values`."""
        if self._contender.module == "celery_steady":
            self._add_celery()
        with ExitStack() as self._cleanup, self._with_agent():
            commands = [
                [word.replace("{node}", f"n{number}") for word in command]
                for number, command in enumerate(self._commands)
            ]
            self._workers = Workers(commands, self._variables, self._folder)
            self._cleanup.callback(self._workers.stop)
            self._await_all_nodes()
            for load in steady.LOADS:
                if load.name in self._contender.measures:
                    self._warm_up(load)
                    self._pause.wait(load.quiet_s * self._size.drain_s)
                    self._record(load)
            if steady.SNAPSHOT.name in self._contender.measures:
                self._beside_snapshot()

    def _add_celery(self) -> None:
        """Give callboard's interpreter the same Celery as the peer has."""
        (packages,) = venvs.python_of("celery").parents[1].glob("lib/python*/site-packages")
        variables = {**self._contender.variables, "PYTHONPATH": f"{PEERS}{os.pathsep}{packages}"}
        self._contender = replace(self._contender, variables=variables)

    def _fresh_url(self) -> str:
        self._url = super()._fresh_url()
        self._places.start_counters(self._contender.place, nested=True)
        if not self._contender.rtt_ms:
            return self._url
        port = urlsplit(self._url).port
        latency = self._cleanup.enter_context(closing(Latency(port, self._contender.rtt_ms)))
        return self._url.replace(f":{port}/", f":{latency.port}/")

    def _await_all_nodes(self) -> None:
        """Wait until more jobs run at once than all nodes but one have slots. That works alike for every queue."""
        end_s = time.monotonic() + self._size.end_s
        fewer_slots = (steady.NODES - 1) * steady.SLOTS
        while time.monotonic() < end_s:
            starts_s = sorted(self._play(PROBE)[0])
            spans_s = (last - first for first, last in zip(starts_s, starts_s[fewer_slots:], strict=False))
            if min(spans_s) < PROBE.job_s:
                return
        raise Failed(f"not all of its {steady.NODES} nodes took jobs within {self._size.end_s:.0f} s")

    def _warm_up(self, load: Load) -> None:
        self._play(replace(load, duration_s=WARM_S))

    def _beside_snapshot(self) -> None:
        """Measure before a report's transaction begins, and when it has kept dead rows from removal for minutes."""
        load = steady.SNAPSHOT
        self._warm_up(load)
        self._record(steady.BEFORE_SNAPSHOT)
        with psycopg.connect(self._url) as report:
            report.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
            report.execute("SELECT count(*) FROM pg_class")
            self._play(replace(load, duration_s=(steady.SNAPSHOT_OPEN_S - load.duration_s) * self._size.drain_s))
            self._record(load)

    def _play(self, load: Load) -> tuple[list[float], float]:
        """Run a load to its end. Return each job's start in seconds after the load's, and the pusher's CPU seconds."""
        arrivals_s, first = load.arrivals_s(), self._next
        self._next += len(arrivals_s)
        reply = self._agent.order(
            "steady",
            load.duration_s + self._size.end_s,
            first=first,
            arrivals_s=arrivals_s,
            job_s=load.job_s,
            tenants=load.tenants,
        )
        watch = Watch(self._marks, first, len(arrivals_s))
        self._await(self._workers, time.monotonic() + self._size.end_s, watch.over, f"{load.name}: not all have run")
        self._pause.wait(SETTLE_S)
        self._workers.check()
        return [(at_ns - reply["begun_ns"]) / 1e9 for at_ns in self._marks[first : self._next]], reply["cpu_s"]

    def _record(self, load: Load) -> None:
        load = replace(load, duration_s=load.duration_s * self._size.drain_s)
        # Reading the counters costs the server CPU, so that is read within them.
        before = self._counts() | self._cpu_ms()
        starts_s, push_cpu_s = self._play(load)
        after = self._cpu_ms() | self._counts()
        waits_ms = [(start_s - due_s) * 1_000 for start_s, due_s in zip(starts_s, load.arrivals_s(), strict=True)]
        values = {
            "p50": statistics.median(waits_ms),
            "p99": measure.percentile(waits_ms, 0.99),
            **{unit: (after[unit] - before[unit]) / len(waits_ms) for unit in after},
            "push cpu": push_cpu_s * 1_000 / len(waits_ms),
            "pss": self._workers.memory().pss_mb / steady.NODES,
        }
        self.values |= {f"{load.name} {unit}": value for unit, value in values.items()}

    def _counts(self) -> dict[str, int]:
        return self._places.counters(self._contender.place, self._url)

    def _cpu_ms(self) -> dict[str, float]:
        return {"server cpu": measure.cpu_s(self._server) * 1_000, "worker cpu": self._workers.cpu_s() * 1_000}
