"""One contender does all its work once, in an empty place."""

from __future__ import annotations

import signal
import sqlite3
import statistics
import time
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from threading import Event
from typing import TYPE_CHECKING

import bare
import measure
import realwork
from peers import evidence
from processes import PEERS, Agent, Failed, Workers, environment, program_of
from works import HTTP, NOOP, WORKS, Work

if TYPE_CHECKING:
    from collections.abc import Generator

    from contenders import Contender
    from places import Places

NUMBERS = 4_000_000
"""Jobs of a trial, at most."""
PROBE, PROBE_MAX, PROBE_S = 200, 200_000, 0.25
"""Jobs of the drains that tell how many the others take, until one is long enough; their rates are not reported."""
BARE_PROBE = 20_000
JOBS_MIN, JOBS_MAX = 100, 1_000_000
ROOM_BYTES, ROOM_JOBS = 4 << 20, 500
"""Jobs are weighed when they have taken so much room, for stores grow in steps; so many are pushed at first."""
ROOM_S, ROOM_MIN_BYTES = 3.0, 256 << 10
"""After so long, less room will do: some queues push a few hundred jobs a second."""
WARM_SHARE = 0.1
"""Of the jobs: CPU is counted after them, when workers have started whole."""
LATER_S = 3_600.0
WARM = 5
WARM_PUSHES = 30
"""Before each backlog: enough for each of ten worker processes to have opened its store."""
SETTLE_S = 0.5
"""For workers to store their last ends: one that is stopped within a write would keep its locks."""
Values = dict[str, float]


@dataclass(frozen=True)
class Size:
    """The size of a trial.

    Attributes:
        drain_s: how long a drain is to take, about; the jobs follow from the contender's own rate.
        single: pushes one by one, at most; and the jobs or steps of each kind of real work.
        pings: pushes to an idle worker.
        later: jobs that are due later.
        limit_s: what single pushes and those for later may take.
    """

    drain_s: float
    single: int
    pings: int
    later: int
    limit_s: float
    end_s: float = 120.0


@contextmanager
def _no_other_writer(url: str) -> Generator[None]:
    """Hold SQLite's write lock: a node that is stopped within a heartbeat would block every push."""
    with ExitStack() as held:
        if url.startswith("sqlite:///"):
            connection = sqlite3.connect(url.removeprefix("sqlite:///"), timeout=60.0, isolation_level=None)
            held.enter_context(closing(connection)).execute("BEGIN IMMEDIATE")
        yield


class Trial:
    """One contender, once.

    Args:
        rate: no-op jobs a second of an earlier trial; 0 for the first, which finds it out.
    """

    def __init__(self, contender: Contender, places: Places, size: Size, rate: float) -> None:
        self._contender = contender
        self._places = places
        self._size = size
        self.rate = rate
        self.values: Values = {}
        self.commands: list[str] = []
        self._next = 0
        self._pause = Event()

    def run(self) -> None:
        """Measure; what was measured before a failure stays in `values`.

        Raises:
            Failed: Raised when it does not do its work.
            Unavailable: Raised when it can't be installed.
        """
        wanted = self._contender.measures
        if not self._contender.module:
            self._bare(self._empty_place())
            return
        if realwork.MEASURE in wanted:
            with self._with_agent() as url:
                self._real(url)
        elif wanted - {"bytes"}:
            with self._with_agent():
                self._measure()
        if "bytes" in wanted:
            with self._with_agent() as url:  # another place: where jobs have ended, new ones take their room
                self._weigh(url)

    def _fresh_url(self) -> str:
        return self._places.fresh(self._contender.place)

    def _empty_place(self) -> str:
        url, self._folder = self._fresh_url(), self._places.folder()
        evidence.create(self._folder / "evidence", NUMBERS)
        self._marks, self._next = evidence.marks_of(self._folder / "evidence"), 0
        return url

    @contextmanager
    def _with_agent(self) -> Generator[str]:
        """An empty place that its agent has set up; the address."""
        program, url = program_of(self._contender), self._empty_place()
        self._variables = environment(self._contender, url, self._folder / "evidence")
        self._agent = Agent(program, self._contender.module, self._variables, self._folder)
        with closing(self._agent):
            self._request("setup")
            reply = self._request("commands")
            apart, nodes = self._contender.leader_apart, self._contender.nodes
            parts = [reply["leader"], reply["apart"]] if apart else [reply["worker"]] * nodes
            lines = [" ".join([program.name, *part]).replace(url, "ADDRESS").replace(f"{PEERS}/", "") for part in parts]
            self.commands = list(dict.fromkeys(lines))
            self._commands = [[str(program), *part] for part in parts]
            yield url

    def _measure(self) -> None:
        wanted, size = self._contender.measures, self._size
        self._probe()
        if "push" in wanted:
            self._record_rate(
                "single push", self._request("single", first=self._next, count=size.single, limit_s=size.limit_s)
            )
        if wanted & {"noop", "idle"}:
            self._noop(idle="idle" in wanted, drain="noop" in wanted)
        for work in WORKS:
            if work.name in wanted:
                self._work(work)
        if HTTP.name in wanted:
            self._work(replace(HTTP, given={"port": self._places.http_port()}))
        if "later" in wanted:
            self._record_rate(
                "later",
                self._request("later", first=self._next, count=size.later, delay_s=LATER_S, limit_s=size.limit_s),
            )

    def _work(self, work: Work) -> None:
        first, count = self._next, self._jobs(work.most)
        self._bulk(work, count)
        self.values[f"drain {work.name}"], used = self._drained(work, first, count)
        self.values.update({f"cpu {work.name}": value for name, value in used.items() if name == "worker cpu"})

    def _real(self, url: str) -> None:
        """Measure all the real work that the contender offers, with the same workers."""
        offered, workers = self._request("offered"), Workers(self._commands, self._variables, self._folder)
        try:
            self._request("ping", first=self._next, count=1, limit_s=self._size.end_s)
            self._next += 1
            for shape in (one for one in realwork.SHAPES if one.push in offered):
                self._backlog(workers, url, replace(shape, units=min(shape.units, 2 * WARM)), WARM_PUSHES)
                self.values |= self._backlog(workers, url, shape, shape.pushes(self._size.single))
            for wait in (name for name in realwork.WAITS if name in offered):
                count = WARM + self._size.pings
                times_ms = self._request("waits", name=wait, first=self._next, count=count)
                self._next += 2 * count
                self.values[f"real {wait}"] = statistics.median(times_ms[WARM:] or times_ms)
        finally:
            workers.stop()

    def _backlog(self, workers: Workers, url: str, shape: realwork.Shape, pushes: int) -> Values:
        """Push to stopped workers, and count from when they go on: admission comes before any job's start."""
        first, units = self._next, pushes * shape.units
        self._next += units
        self._pause.wait(SETTLE_S)
        with _no_other_writer(url):
            workers.suspend()
        try:
            took_s = self._request(
                "shaped", name=shape.push, first=first, pushes=pushes, units=shape.units, groups=shape.groups
            )
            if any(self._marks[first : first + units]):
                raise Failed(f"{shape.title}: jobs ran while the workers were stopped")
            before_s, begun_ns = workers.cpu_s() + measure.cpu_s(self._server), time.monotonic_ns()
        finally:
            workers.send_signal(signal.SIGCONT)
        self._await(
            workers,
            time.monotonic() + self._size.end_s,
            Watch(self._marks, first, units).over,
            f"{shape.title}: not all have run",
        )
        self._pause.wait(SETTLE_S)  # to store their ends is part of what they cost
        used_s = workers.cpu_s() + measure.cpu_s(self._server) - before_s
        return {
            f"real {shape.name}": measure.rate(list(self._marks[first : first + units]), begun_ns),
            f"real cpu {shape.name}": used_s * 1_000 / units,
            f"real push {shape.name}": pushes / took_s,
        }

    def _weigh(self, url: str) -> None:
        """The room that no-op jobs take while they wait, beyond that of the first ones: they make tables and keys."""
        self._bulk(NOOP, ROOM_JOBS)
        before_bytes = self._places.used_bytes(self._contender.place, url)
        jobs = grown_bytes = 0
        end_s = time.monotonic() + ROOM_S
        while grown_bytes < (ROOM_BYTES if time.monotonic() < end_s else ROOM_MIN_BYTES) and jobs < JOBS_MAX:
            more = max(ROOM_JOBS, jobs)
            self._bulk(NOOP, more)
            jobs += more
            grown_bytes = self._places.used_bytes(self._contender.place, url) - before_bytes
        self.values["bytes"] = grown_bytes / jobs

    def _probe(self) -> None:
        """Find out its rate, if no earlier trial did."""
        count = PROBE
        while not self.rate:
            first = self._next
            self._bulk(NOOP, count)
            rate = self._drained(NOOP, first, count)[0]
            self.rate = rate if count / rate > PROBE_S or count >= PROBE_MAX else 0.0
            count *= 10

    def _noop(self, *, idle: bool, drain: bool) -> None:
        """Push, drain, and then be idle, with the same workers."""
        before = self._next
        count = self._jobs(self.rate) if drain else PROBE
        took_s = self._bulk(NOOP, count)
        if "push" in self._contender.measures:
            self.values["bulk push"] = count / took_s
        first = before - int(self.values.get("single", 0))
        workers = Workers(self._commands, self._variables, self._folder)
        try:
            rate, used = self._drain(workers, NOOP, before, count, before - first)
            if drain:
                self.values["drain noop"] = self.rate = rate
                self.values.update(used)
            if idle:
                self._idle(workers)
        finally:
            workers.stop()

    def _idle(self, workers: Workers) -> None:
        self._ping(WARM)
        before_s = workers.cpu_s()
        times_ms = self._ping(self._size.pings)
        self.values["cpu idle"] = (workers.cpu_s() - before_s) * 1_000 / len(times_ms)
        for share, name in ((0.5, "idle p50"), (0.95, "idle p95"), (0.99, "idle p99")):
            self.values[name] = statistics.median(times_ms) if share == 0.5 else measure.percentile(times_ms, share)  # noqa: PLR2004 - the median
        memory = workers.memory()
        self.values.update({"rss": memory.rss_mb, "pss": memory.pss_mb, "processes": float(memory.processes)})
        workers.check()

    def _ping(self, count: int) -> list[float]:
        times_ms = self._request("ping", first=self._next, count=count)
        self._next += count
        return [float(time_ms) for time_ms in times_ms]

    def _request(self, do: str, **given: object) -> dict:
        return self._agent.order(do, self._size.end_s, **given)

    def _record_rate(self, name: str, reply: dict[str, float]) -> None:
        self._next += int(reply["count"])
        self.values[name] = reply["count"] / reply["took_s"]
        if name == "single push":
            self.values["single"] = reply["count"]

    def _jobs(self, most: float) -> int:
        return int(max(JOBS_MIN, min(JOBS_MAX, min(self.rate, most) * self._size.drain_s)))

    def _bulk(self, work: Work, count: int) -> float:
        reply = self._request("bulk", job=work.job, given=dict(work.given), first=self._next, count=count)
        self._next += count
        return float(reply["took_s"])

    def _drained(self, work: Work, first: int, count: int) -> tuple[float, Values]:
        self._marks[evidence.BEGUN] = 0
        workers = Workers(self._commands, self._variables, self._folder)
        try:
            return self._drain(workers, work, first, count)
        except Failed as error:
            raise Failed(f"{work.title}: {error}") from None
        finally:
            workers.stop()

    def _drain(self, workers: Workers, work: Work, first: int, count: int, earlier: int = 0) -> tuple[float, Values]:
        """Jobs per second from the first start to the last completion, and the CPU seconds that 1,000 of them took.

        So many `earlier` jobs, pushed one by one, wait before them. They count only if they run among these.
        """
        end_s = time.monotonic() + self._size.end_s
        self._await(workers, end_s, Watch(self._marks, first, int(count * WARM_SHARE)).over, "the first have not run")
        clocks = {"worker cpu": workers.cpu_s, "server cpu": lambda: measure.cpu_s(self._server)}
        # The time after each: to find the processes takes as long as a thousand jobs can
        before = {name: (cpu_s(), time.monotonic_ns()) for name, cpu_s in clocks.items()}
        self._await(workers, end_s, Watch(self._marks, first - earlier, earlier + count).over, "not all have run")
        after = {name: cpu_s() for name, cpu_s in clocks.items()}
        begun_ns = min(self._marks[first : first + count])
        times = [at for at in self._marks[first - earlier : first + count] if at >= begun_ns]
        used = {
            name: (after[name] - early_s) * 1_000 / since
            for name, (early_s, seen_ns) in before.items()
            if (since := sum(at > seen_ns for at in times))
        }
        return measure.rate(times, work.begun_ns(begun_ns, self._marks[evidence.BEGUN])), used

    @property
    def _server(self) -> int | None:
        return self._places.pid(self._contender.place)

    def _await(self, workers: Workers, end_s: float, over: object, what: str) -> None:
        while not over():  # type: ignore[operator]  # a function without arguments
            workers.check()
            if time.monotonic() > end_s:
                raise Failed(f"{what} within {self._size.end_s:.0f} s")
            self._pause.wait(0.01)

    def _bare(self, url: str) -> None:
        pipeline = bare.open_bare(url)
        try:
            if not self.rate:
                pipeline.push(range(BARE_PROBE))
                self.rate = bare.drain(pipeline, self._marks, 0, BARE_PROBE)
                self._next = BARE_PROBE
            count = self._jobs(self.rate)
            started_s = time.perf_counter()
            pipeline.push(range(self._next, self._next + count))
            self.values["bulk push"] = count / (time.perf_counter() - started_s)
            self.values["drain noop"] = self.rate = bare.drain(pipeline, self._marks, self._next, count)
        finally:
            pipeline.close()


class Watch:
    """Detects the end of a drain. It checks each job once, and only after the last has run, to save CPU."""

    def __init__(self, marks: memoryview, first: int, count: int) -> None:
        self._marks = marks
        self._at = first
        self._end = first + count

    def over(self) -> bool:
        """Look on from the first that had not run."""
        if self._at < self._end and not self._marks[self._end - 1]:
            return False
        while self._at < self._end and self._marks[self._at]:
            self._at += 1
        return self._at == self._end
