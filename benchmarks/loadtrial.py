"""One contender runs the production loads once, with the same workers."""

from __future__ import annotations

import signal
import statistics
import time
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import loads
import measure
from network import Latency, requests_to
from processes import Failed, Workers
from trial import WARM_PUSHES, Trial, Watch

if TYPE_CHECKING:
    from collections.abc import Generator

    from loads import Load

FULL_SINGLE = 1_000
"""The `Size.single` at which loads have their full counts."""
PEER_SHARE = 0.3
"""Other queues get shorter backlogs, so that they take about as long."""
SETTLE_S = 0.3


class LoadTrial(Trial):
    """A trial of the measures in loads.py."""

    def run(self) -> None:
        """Measure each load that the contender offers. After a failure, the earlier ones stay in `values`."""
        methods = {
            "backlog": self._work_off,
            "arrival": self._arrive,
            "inbox": self._post,
            "reply": self._reply,
            "fleet": self._fleet,
        }
        with ExitStack() as self._cleanup, self._with_agent():
            offered, self._workers = self._request("offered"), Workers(self._commands, self._variables, self._folder)
            try:
                self._warm_up(offered)
                for name in (name for name in methods if name in self._contender.measures):
                    for load in (load for load in loads.BY_MEASURE[name] if load.function in offered):
                        if self._contender.only_loads and load.name not in self._contender.only_loads:
                            continue
                        self._request("prepare", name=load.function)
                        self._pause.wait(SETTLE_S)
                        methods[name](replace(load, count=max(1, load.count * self._size.single // FULL_SINGLE)))
                        self._request("until_idle")
            finally:
                self._workers.stop()

    def _empty_place(self) -> str:
        url = super()._empty_place()
        self._port = urlsplit(url).port
        self._latency = self._cleanup.enter_context(closing(Latency(self._port, self._contender.rtt_ms)))
        return url.replace(f":{self._port}/", f":{self._latency.port}/") if self._contender.rtt_ms else url

    def _warm_up(self, offered: list[str]) -> None:
        fleet = "fleet" in self._contender.measures
        pushes = {"push_calls": WARM_PUSHES} if fleet else {"push_steps": WARM_PUSHES, "push_key": 1, "push_tenant": 1}
        for name in (name for name in pushes if name in offered):
            self._request("prepare", name=name)
            self._request(
                "shaped", name=name, first=self._reserve(pushes[name]), pushes=pushes[name], units=1, groups=0
            )
            self._request("until_idle")

    def _reserve(self, count: int) -> int:
        """Return the first of so many unused marks."""
        self._next += count
        return self._next - count

    @contextmanager
    def _metered(self, load: Load) -> Generator[None]:
        """Record the block's round trips, commits and CPU for each job or step."""
        place = self._contender.place
        commits, cpu_s, requests = self._places.commits(place), self._cpu_s(), requests_to(self._port)
        yield
        used = {
            "trips": (requests_to(self._port) - requests).total(),
            "cpu": (self._cpu_s() - cpu_s) * 1_000,
            "commits": self._places.commits(place) - commits,
        }
        self.values |= {f"{load.name} {name}": total / (load.count * load.units) for name, total in used.items()}

    def _cpu_s(self) -> float:
        return self._workers.cpu_s() + measure.cpu_s(self._server)

    def _resume(self, load: Load) -> tuple[float, float]:
        """Push to stopped workers. Return the seconds from their resumption to the last mark, and to the last end."""
        count = load.count * load.units
        first = self._reserve(count)
        self._workers.suspend()
        try:
            self._latency.rtt_ms = 0  # these pushes are not measured
            self._request(
                "shaped", name=load.function, first=first, pushes=load.count, units=load.units, groups=load.groups
            )
            self._latency.rtt_ms = self._contender.rtt_ms
            if any(self._marks[first : first + count]):
                raise Failed(f"{load.name}: jobs ran while the workers were stopped")
            with self._metered(load):
                begun_ns = time.monotonic_ns()
                self._workers.send_signal(signal.SIGCONT)
                self._await(
                    self._workers,
                    time.monotonic() + self._size.end_s,
                    Watch(self._marks, first, count).over,
                    f"{load.name}: not all have run",
                )
                self._request("until_idle")
                ended_ns = time.monotonic_ns()
        finally:
            self._workers.send_signal(signal.SIGCONT)
        return (max(self._marks[first : first + count]) - begun_ns) / 1e9, (ended_ns - begun_ns) / 1e9

    def _work_off(self, load: Load) -> None:
        if self._contender.environment != "callboard":
            load = replace(load, count=max(1, round(load.count * PEER_SHARE)))
        self.values[f"{load.name} rate"] = load.count * load.units / self._resume(load)[1]

    def _fleet(self, load: Load) -> None:
        self.values[f"{load.name} busy"] = load.count / loads.FLEET_SLOTS / self._resume(load)[0]

    def _arrive(self, load: Load) -> None:
        with self._metered(load):
            times_ms = self._request(
                "arrivals",
                name=load.function,
                first=self._reserve(2 * load.count),
                count=load.count,
                groups=load.groups,
            )
            self._request("until_idle")
        self.values[f"{load.name} ms"] = statistics.median(times_ms)

    def _post(self, load: Load) -> None:
        self.values[f"{load.name} rate"] = self._request(
            "messages",
            name=load.function,
            first=self._reserve(2),
            senders=load.groups,
            each=max(1, load.count // load.groups),
        )

    def _reply(self, load: Load) -> None:
        self.values[f"{load.name} ms"] = statistics.median(
            self._request("replies", count=load.count, pause_s=load.pause_s)
        )
