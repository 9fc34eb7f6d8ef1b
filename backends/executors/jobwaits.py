"""A job's sleeps, and its waits for events and other jobs. To wait is to end the run; the next one comes further."""

from __future__ import annotations

import threading
from datetime import datetime
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, NamedTuple, NoReturn, Protocol, TypeVar

from callboard.backends.executors.stepmemory import store_of_jobs
from callboard.backends.system import NS, boot_ns
from callboard.core.checks import DELAY_MAX_S, from_now
from callboard.core.errors import Asleep, InvalidArgument, JobFailed, StaleToken
from callboard.core.lifecycle import LIVE
from callboard.core.notes import events
from callboard.core.notes.events import Awaited, For
from callboard.core.notes.runs import AWAITS, EVENT
from callboard.core.notes.values import ABSENT, Change, Drop, Expect, These
from callboard.core.running import memory
from callboard.core.running.memory import Begun, begun_of
from callboard.core.storing.ids import flow_of

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Mapping, Sequence

    from callboard.backends.executors.stepmemory import StepMemory
    from callboard.core.job import JobContext
    from callboard.core.notes.values import Noted, Put

T = TypeVar("T")
_SLOW_S: Final = 1.0
"""What leaving the job's function takes is part of its sleep from here on. Less is not: a clock may stand still."""


class Sleeping(NamedTuple):
    """The run ends as a sleep, whatever its code does from here on."""

    why: str
    after_s: float
    since_ns: int

    def leave(self) -> Asleep:
        """What leaves the job's function."""
        return Asleep(self.why)

    def left_s(self) -> float:
        """For how long it sleeps from now on, unless it is woken."""
        passed_s = (boot_ns() - self.since_ns) / NS
        return max(0.0, self.after_s - passed_s) if passed_s > _SLOW_S else self.after_s


class StepsOfRun(Protocol):
    """What is used of `JobSteps`."""

    sleeping: Sleeping | None

    def claim(self, name: str) -> None:
        """A name comes once in a run."""

    def call(self, name: str, function: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """A step."""
        ...

    def until_back(self, ask: Callable[[], T]) -> T:
        """What the store answers, which may be away for as long as the job may run."""
        ...


class JobWaits:
    """`callboard.core.running.steps.Waits` of one run; any thread may call."""

    def __init__(self, context: JobContext, steps: StepsOfRun, remembered: StepMemory) -> None:
        """Nothing is read yet."""
        self._run = context.job_id, context.token
        self._queue = context.queue
        self._steps = steps
        self._memory = remembered
        self._lock = threading.Lock()  # a job waits at one place at a time
        self._unawaited: list[str] = []

    def sleep(self, name: str, after: object) -> None:
        """See `Waits`."""
        with self._lock:
            self._steps.claim(name)
            begun = self._known(memory.SLEEP + name)
            if begun is not None and (begun.until_ms or 0) <= self._memory.read_ms:
                return
            now_ms = self._ask(lambda: store_of_jobs().store_now_ms())
            begun = begun or self._begin(memory.SLEEP + name, Begun(now_ms, _instant_ms(after, now_ms, name)))
            if (begun.until_ms or 0) > now_ms:
                awaited = Awaited(For.TIME, name, begun.since_ms, begun.until_ms, self._run[0])
                self._fall_asleep(awaited, self._say(awaited))

    def receive(self, name: str, timeout: object, default: Any) -> Any:
        """See `Waits`."""
        timeout_ms = None if timeout is None else round(from_now(timeout, f"the timeout of event {name!r}") * 1000)
        with self._lock:
            self._steps.claim(name)
            box, begun = flow_of(self._run[0]), self._known(memory.EVENT + name)
            answer, now_ms = self._look(box, name)
            begun = begun or self._begin(
                memory.EVENT + name, Begun(now_ms, None if timeout_ms is None else now_ms + timeout_ms))
            if answer is None:
                awaited = Awaited(For.EVENT, name, begun.since_ms, begun.until_ms, box)
                answer = self._await_event(awaited, now_ms)
            return answer.value(default)

    def _await_event(self, awaited: Awaited, now_ms: int) -> events.Answer:
        overdue = awaited.until_ms is not None and awaited.until_ms <= now_ms
        if overdue:  # the deadline is an answer, unless another one is first
            change = events.answer(awaited.box, awaited.name, None)._replace(run=self._run)
            self._ask(lambda: store_of_jobs().note([change], durable=True))
        else:
            self._say(awaited)
        answer, now_ms = self._look(awaited.box, awaited.name)  # what came before that was said has called nobody
        if answer is not None:
            return answer
        if overdue:
            raise self._stale()
        return self._fall_asleep(awaited, now_ms)

    def _look(self, box: str, name: str) -> tuple[events.Answer | None, int]:
        """The event, if it is there, and the store's time. Who has it waits for it no more."""
        job_id = self._run[0]
        asks = These(EVENT, [events.event_id(box, name)]), These(AWAITS, [job_id])
        found = self._ask(lambda: store_of_jobs().notes(asks))
        given, said = found.notes
        if not given:
            return None, found.now_ms
        if said and (awaited := events.awaited_in(said[0])) and awaited[:2] == (For.EVENT, name):
            self._unsay()
        return events.answer_in(given[0]), found.now_ms

    def run(self, name: str, what: Any, options: Mapping[str, Any]) -> Any:
        """See `Waits`: a step, which is done once the other job has completed."""
        with self._lock:
            remembered = self._steps.call(name, self._result_of, (name, what, options), {})
        return import_module("callboard.childjobs").value(remembered)

    def _result_of(self, name: str, what: Any, options: Mapping[str, Any]) -> Any:
        children = import_module("callboard.childjobs")
        begun = self._known(memory.CHILD + name) or self._begin(
            memory.CHILD + name, Begun(self._memory.now_ms(), None, children.new_id()))
        if self._memory.find(memory.PUSHED + name) is None:
            self._ask(lambda: children.push(begun.child, what, self._queue, options))
            self._begin(memory.PUSHED + name, begun)
        if self._is_live(begun.child):
            awaited = Awaited(For.JOB, name, begun.since_ms, None, begun.child)
            now_ms = self._say(awaited)
            if self._is_live(begun.child):  # as for an event
                self._fall_asleep(awaited, now_ms)
            self._unsay()
        record = self._ask(lambda: store_of_jobs().job(begun.child))
        if record is None:
            raise JobFailed(f"job {begun.child}, which was pushed as {name!r}, is gone: it was pruned, purged or "
                            "forgotten before this job came back to it", begun.child)
        return self._ask(lambda: children.result(record))

    def _is_live(self, job_id: str) -> bool:
        return self._ask(lambda: store_of_jobs().job_states([job_id])).get(job_id) in LIVE

    def beside(self, shown: str, verb: Callable[[], Any]) -> Coroutine[Any, Any, Any]:
        """See `Waits`."""
        from asyncio import to_thread  # noqa: PLC0415 - who awaits this has it

        async def awaited() -> Any:
            self._unawaited.remove(shown)
            return await to_thread(verb)

        self._unawaited.append(shown)
        return awaited()

    @property
    def unawaited(self) -> str:
        """What was called for an event loop, and has not begun; empty: nothing."""
        return next(iter(self._unawaited), "") if self._steps.sleeping is None else ""

    # The store

    def _ask(self, ask: Callable[[], T]) -> T:
        return self._steps.until_back(ask)

    def _known(self, entry: str) -> Begun | None:
        self._ask(self._memory.read)
        data = self._memory.find(entry)
        return None if data is None else begun_of(data)

    def _begin(self, entry: str, begun: Begun) -> Begun:
        """Have later runs go by this."""
        self._memory.add(entry, begun.pack())
        self._ask(self._memory.write)
        return begun

    def _say(self, awaited: Awaited) -> int:
        """Say what the job waits for; the store's time. Of a job that it ran, and that is gone, nothing is said."""
        job_id = self._run[0]
        noted = self._replace(events.put_awaits(job_id, awaited), "" if awaited.box == job_id else awaited.box)
        if not noted.done[0] and awaited.what is not For.JOB:
            raise self._stale()
        return noted.now_ms

    def _unsay(self) -> None:
        self._replace(Drop(AWAITS, self._run[0]))

    def _replace(self, write: Put | Drop, owner: str = "") -> Noted:
        """Only what was read: a write that got no answer may arrive when this run waits for something else."""
        def version() -> int:
            (said,) = self._ask(lambda: store_of_jobs().notes([These(AWAITS, [write.id])])).notes
            return said[0].version if said else ABSENT

        before = version()
        while True:
            change = Change([write], [Expect(AWAITS, write.id, before)], run=self._run, owner=owner)
            noted = self._ask(partial(store_of_jobs().note, [change]))
            if noted.done[0] or before == (before := version()):
                return noted

    def _stale(self) -> StaleToken:
        return StaleToken(f"job {self._run[0]} runs elsewhere by now, or its workflow is gone: it can't wait here")

    def _fall_asleep(self, awaited: Awaited, now_ms: int) -> NoReturn:
        why = {For.TIME: "it sleeps", For.EVENT: "it waits for the event", For.JOB: "it waits for its run"}
        after_s = DELAY_MAX_S if awaited.until_ms is None else max(0, awaited.until_ms - now_ms) / 1000
        self._steps.sleeping = sleeping = Sleeping(f"{why[awaited.what]} {awaited.name!r}", after_s, boot_ns())
        raise sleeping.leave()


def _instant_ms(after: object, now_ms: int, name: str) -> int:
    """When a sleep is over. Raises InvalidArgument."""
    what = f"the time of sleep {name!r}"
    if not isinstance(after, datetime):
        return now_ms + round(from_now(after, what) * 1000)
    if after.utcoffset() is None:
        raise InvalidArgument(f"{what} needs a time zone, as in {after!r}.replace(tzinfo=UTC)")
    return now_ms + round(from_now(after.timestamp() - now_ms / 1000, what) * 1000)
