"""A simulated `Executor`. Its worker processes keep running while the node's own process is paused."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from callboard.core.execution.readiness import Readiness
from callboard.core.execution.runs import EndKind, RunEnd, RunningJob
from callboard.core.records import TakenJobs, TokenRange

from . import jobs as code
from .world import Sleep

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.definitions.job_spec import JobSpec
    from callboard.core.ports import ExecutorEvents
    from callboard.core.records import AssignedRange, TakenJob, Token

    from .node_context import NodeContext
    from .world import Activity

PREFETCH = 3
"""The number of jobs to prefetch, unless the Worker asks for none."""


class Host:
    """An `ExecutorHost` without an app to import."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node

    def start(self, on_progress: object = None) -> tuple[JobSpec, ...]:  # noqa: ARG002 - it takes no time
        return ()

    def executor(self, pool: str, slots: int) -> SimulatedExecutor:
        del pool
        return SimulatedExecutor(self._node, slots)

    def stop(self) -> None:
        self._node.subprocesses.kill()


class SimulatedExecutor:
    """An executor that starts jobs in the order of their tokens while the lease lasts."""

    def __init__(self, node: NodeContext, slots: int) -> None:
        self._node, self._world, self._main, self._process = node, node.world, node.main, node.subprocesses
        self._slots = slots
        self._lease_s = -math.inf
        self._holding = False
        self._slots_reserved = 0
        self._backlog: dict[Token, TakenJob] = {}
        self._awaiting_mark: dict[Token, TakenJob] = {}  # jobs with a reserved slot, until their start is marked
        self._admitted: set[Token] = set()
        self._running: dict[Token, RunningJob] = {}
        self._following: set[Token] = set()  # all but the first token of each assignment
        self._ends: list[RunEnd] = []
        self._reserved: list[Token] = []
        self._key_holders: frozenset[Token] = frozenset()
        self._giver: Token | None = None  # one of them that has ended
        self._order: dict[Token, Token] = {}  # for a job that has taken over a key, the token of its giver

    # Calls from the Worker

    def start(self, events: ExecutorEvents) -> None:
        self._events = events

    def submit(self, ranges: Sequence[AssignedRange]) -> None:
        for assigned in ranges:
            self._following.update(assigned.tokens.each()[1:])
        for job in TakenJobs(ranges):
            self._node.checks.submitted(self._node.name, job)
            self._backlog[job.token] = job
            if job.limited and self._giver is not None:
                self._order[job.token] = self._giver
        if self._holding:
            self.recall()
        self._process.do(self._fill)

    def keep_slots(self, tokens: frozenset[Token]) -> None:
        self._key_holders, self._giver = tokens, None
        self._process.do(self._fill)

    def reserve_slots(self, jobs: Sequence[TakenJob]) -> None:
        self._slots_reserved = len(jobs)
        self._process.do(self._fill)

    def admit(self, tokens: Sequence[Token], refused: Sequence[Token] = ()) -> None:
        self._admitted.update(token for token in tokens if token in self._awaiting_mark)
        self._drop([token for token in refused if token in self._awaiting_mark], EndKind.NOT_STARTED)

    def capacity(self, ahead_s: float) -> int:
        return 0 if self._holding else self._slots + (PREFETCH if ahead_s else 0)

    def readiness(self) -> Readiness:
        return Readiness(self._slots, self._slots)

    def recall(self) -> None:
        self._drop(self._backlog, EndKind.NOT_STARTED)

    def withdraw(self, tokens: frozenset[Token]) -> None:
        self._drop([token for token in sorted(tokens) if token not in self._running], EndKind.NOT_STARTED)

    def resize(self, slots: int) -> None:
        self._slots = slots
        self._process.do(self._fill)

    def set_timeout(self, timeout_s: float) -> None:
        """Do nothing. Timeouts are drawn at random with a job's outcome."""

    def set_lease(self, deadline_boot_s: float) -> None:
        self._lease_s = deadline_boot_s

    def cancel(self, token: Token) -> None:
        self._drop([token], EndKind.CANCELLED)

    def running(self) -> tuple[RunningJob, ...]:
        return tuple(self._running.values())

    def abandon(self) -> int:
        dropped = len(self._backlog) + len(self._awaiting_mark) + len(self._running)
        for held in (self._backlog, self._awaiting_mark, self._admitted, self._running):
            held.clear()
        self._key_holders, self._giver, self._slots_reserved = frozenset(), None, 0
        return dropped

    def hold(self) -> None:
        self._holding = True
        self._drop([*self._backlog, *self._awaiting_mark], EndKind.NOT_STARTED)

    def stop(self, deadline_boot_s: float) -> None:
        self.hold()
        while self._running and self._node.boot_s() < deadline_boot_s:
            self._world.wait(self._main, Sleep(0.1))
        self._drop(self._running, EndKind.INTERRUPTED)
        self._report()

    # In the worker processes

    def _fill(self) -> None:
        """Start admitted jobs and fill free slots. A job whose start must be marked first only reserves its slot."""
        # One at a time: a job that ends at once calls this method again.
        while token := next((one for one in self._awaiting_mark if one in self._admitted), None):
            self._admitted.remove(token)
            self._start(self._awaiting_mark.pop(token))
        while self._backlog and self._giver is None and len(self._running) + len(self._awaiting_mark) < self._slots:
            job = self._backlog[min(self._backlog, key=lambda token: self._order.get(token, token))]
            if not job.limited and len(self._running) + len(self._awaiting_mark) + self._slots_reserved >= self._slots:
                break
            del self._backlog[job.token]
            if job.careful:
                self._awaiting_mark[job.token] = job
                self._reserved.append(job.token)
                self._report_soon()
            else:
                self._start(job)

    def _start(self, job: TakenJob) -> None:
        node = self._node
        if node.boot_s() >= self._lease_s:
            self._world.tell(node.name, "may not start", job.id)
            self._end(RunEnd(job.token, EndKind.NOT_STARTED))
            return
        if not node.defines(job.name):
            node.checks.not_defined(node.name, job)
            self._end(RunEnd(job.token, EndKind.UNKNOWN_JOB))
            return
        node.checks.started(node.name, job)
        self._running[job.token] = RunningJob(job.token, job.id, job.name, 0, node.boot_s())
        self._world.spawn(self._process, self._run(job))

    def _run(self, job: TakenJob) -> Activity:
        end = yield from code.run(self._node, job, lambda: job.token in self._running)
        if end is not None:
            del self._running[job.token]
            self._node.checks.ended(self._node.name, job, end.kind)
            self._end(end)
            self._fill()
            yield from code.left_behind(self._node, job)

    # Reports to the Worker

    def _drop(self, tokens: Iterable[Token], kind: EndKind) -> None:
        """End these jobs now, whether they are waiting or running."""
        for token in tuple(tokens):
            self._admitted.discard(token)
            if self._backlog.pop(token, None) or self._awaiting_mark.pop(token, None) or self._running.pop(token, None):
                self._end(RunEnd(token, kind))
        self._process.do(self._fill)

    def _end(self, end: RunEnd) -> None:
        self._ends.append(end)
        if self._giver is None and end.token in self._key_holders:
            self._giver = end.token
        self._report_soon()

    def _report_soon(self) -> None:
        self._world.timer(self._main, self._world.lag(), self._report)

    def _report(self) -> None:
        """Deliver reports as the executor's thread would, which pauses with the node's process."""
        ends, self._ends, reserved, self._reserved = self._ends, [], self._reserved, []
        if ends:
            plain = [end.token for end in ends if end == RunEnd(end.token, EndKind.COMPLETED)]
            self._events.on_ends(self._runs(plain), [end for end in ends if end.token not in plain])
        if reserved:
            self._events.on_reserved(reserved)

    def _runs(self, tokens: Iterable[Token]) -> list[TokenRange]:
        """Group consecutive tokens of an assignment into ranges."""
        runs: list[TokenRange] = []
        for token in tokens:
            if runs and token in self._following and token.seq == runs[-1].token.seq + runs[-1].jobs:
                runs[-1] = TokenRange(runs[-1].token, runs[-1].jobs + 1)
                self._world.tell(self._node.name, "ends a run", runs[-1].jobs)
            else:
                runs.append(TokenRange(token))
        return runs
