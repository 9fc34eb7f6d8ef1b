"""One contender runs the call-and-wait loads once, with the same worker."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace

import calls
import measure
import restateserver
from contenders import RESTATE
from processes import Failed, Workers
from trial import Trial

WARM_CALLERS, WARM_S = 4, 0.2
SETTLE_S = 0.1


class CallTrial(Trial):
    """A trial of the loads in calls.py."""

    def run(self) -> None:
        """Measure each load that the contender offers. After a failure, the earlier ones stay in `values`."""
        with ExitStack() as self._cleanup, self._with_agent() as self._url:
            commands = [command for command in self._commands if command[1:]]  # DBOS has no worker
            offered, self._workers = self._request("offered"), Workers(commands, self._variables, self._folder)
            self._cleanup.callback(self._workers.stop)
            self._request("prepare", name="calls")
            self._call(calls.LOADS[0], calls.MANY, 0)  # opens connections and threads
            for load in calls.LOADS:
                if load.name in self._contender.measures and load.function in offered:
                    self._call(replace(load, children=min(load.children, 2)), WARM_CALLERS, WARM_S)
                    self._record(load, 1, self._size.drain_s)
                    self._record(load, calls.MANY, 2 * self._size.drain_s)
            if calls.GATHER.name in self._contender.measures:
                self._call(replace(calls.GATHER, children=2), 1, 0)
                self._record(replace(calls.GATHER, children=self._size.single), 1, 0)

    def _fresh_url(self) -> str:
        place = self._contender.place
        if place == RESTATE:
            url, variables, self._server_cpu_s = self._cleanup.enter_context(
                restateserver.started(self._places.folder())
            )
            self._contender = replace(self._contender, variables=variables)
        else:
            url, self._server_cpu_s = super()._fresh_url(), lambda: measure.cpu_s(self._server)
            self._places.start_counters(place)
        return url

    def _call(self, load: calls.Load, callers: int, duration_s: float) -> dict[str, float]:
        try:
            return self._request(
                "calls",
                function=load.function,
                callers=callers,
                duration_s=duration_s,
                children=load.children,
                one_key=load.one_key,
            )
        except Failed as error:
            self._workers.check()
            raise Failed(f"{load.name}: {error}") from None

    def _record(self, load: calls.Load, callers: int, duration_s: float) -> None:
        self._pause.wait(SETTLE_S)
        counts, cpu_s = self._counts(), self._cpu_s()
        reply = self._call(load, callers, duration_s)
        totals = {"cpu": (self._cpu_s() - cpu_s + reply["cpu_s"]) * 1_000}
        totals |= {unit: count - counts[unit] for unit, count in self._counts().items()}
        values = {
            "rate": reply["count"] / reply["took_s"],
            "ms": reply["p50_ms"],
            **{unit: total / reply["count"] for unit, total in totals.items()},
        }
        count = load.children if load.name == calls.GATHER.name else callers
        self.values |= {calls.metric(load.name, count, unit): value for unit, value in values.items()}

    def _cpu_s(self) -> float:
        return self._workers.cpu_s() + self._server_cpu_s()

    def _counts(self) -> dict[str, int]:
        return {} if self._contender.place == RESTATE else self._places.counters(self._contender.place, self._url)
