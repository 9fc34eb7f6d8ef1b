"""The app that runs a program's functions as real jobs, in memory and on nodes alike.

All that they do outside the engine goes through `Run.platform` to the test's `World`.
"""

from __future__ import annotations

import asyncio
import itertools
import threading
import time
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from functools import lru_cache

from durable_programs import JOB_ATTEMPTS, LEFT, NAMED_ERRORS, SPARED, Step

import callboard
from callboard import PermanentError, Snooze, TimeLimitExceeded

TIMEOUTS_S = (6, 8, 12, 24, 48, 3600)
"""Each has a definition of its own, because a choice of `wait_first` takes no options."""
NODE_TIMER_S = 2
HANG_S = 100
LINGER_S = 0.005
STOPS = (TimeLimitExceeded, asyncio.CancelledError)


@dataclass
class Reason:
    call: int


class DeclinedError(Exception):
    def __init__(self, reason):
        super().__init__("declined")
        self.reason = reason


@callboard.step(max_attempts=1)
def charge():
    """A step whose options get lost if the call is miswritten."""


@callboard.job(name="model.never_due")
def never_due():
    """A child that is still waiting when its parent ends."""


@lru_cache(maxsize=64)
def compiled(source):
    defined = {}
    names = {
        "asyncio": asyncio,
        "charge": charge,
        "event": callboard.event,
        "PermanentError": PermanentError,
        "Snooze": Snooze,
        "TimeLimitExceeded": TimeLimitExceeded,
    }
    exec(source, names, defined)  # noqa: S102 - the test's own program
    return defined.popitem()[1]


class Run:
    """One run of a job: what its function calls besides the engine."""

    platform = None

    def __init__(self, job, world, label, function):
        self.job, self.world, self.label, self.platform = job, world, label, Run.platform
        self.timer_s, self.brief_s = self.platform.timer_s, self.platform.brief_s
        self.seen, self.main_task, self.task = [], None, None
        self.source, self.hook = self.call("begin", job.job_id, function)
        job.report.model = self

    def call(self, method, *arguments):
        return self.platform.call(self, method, arguments)

    def saw(self, value):
        self.call("go_on")
        self.seen.append(value)

    def caught(self, error):
        if isinstance(error, Snooze | TimeLimitExceeded) and (self.main_task is None or isinstance(error, Snooze)):
            self.call("effect", "sees the stop")
        match error:
            case DeclinedError(reason=Reason(call=number)):
                self.saw(f"Declined {number}")
            case _:
                self.saw(type(error).__name__)

    def count(self, effect):
        return self.call("count", effect)

    def bind(self, function, name):
        label = f"{self.label}/{name}"
        return DEFINITIONS[self.call("definition", function, label)].bind(self.world, label, function)

    # Waits

    def ask(self, name, event, sent, *, to_root):
        self.call("ask", "asleep in", name, event, sent == "early", to_root)

    def ask_messages(self, name, count, *, late):
        self.call("ask", "asleep in" if late else "posts", name, f"messages {count}", not late)
        if not late:
            self.call("go_on")

    def gate(self, name):
        self.call("ask", "gate", name, event := f"{name} {self.label}")
        return event

    def has_passed(self, gate):
        return self.call("has_passed", gate)

    async def leave_child(self, policy):
        with suppress(TimeoutError):
            child = self.job.arun(LEFT, never_due.bind(), delay=86_400 * 30, parent_close_policy=policy, queue=SPARED)
            await asyncio.wait_for(self.in_task(child), self.brief_s)

    def sleeps_before(self, name):
        return self.call("is_disturbed", "asleep before", name)

    def pause(self, name):
        self.call("ask", "asleep before", name, f"pause {self.label} {name}")
        return f"pause {self.label} {name}"

    def sleep_s(self, name):
        return 86_400 if self.call("sleeps_until_disturbed", name) else self.brief_s

    async def in_task(self, awaitable):
        self.task = asyncio.current_task()
        try:
            return await awaitable
        finally:
            self.task = self.main_task

    # Disturbances

    def is_stopped_at(self, phase, name):
        """Carry out the disturbances of a point. Those that stop this job wait until it hangs there."""
        self.point = phase, name
        if self.call("is_stopped_at", *self.point):
            return True
        if self.call("reach", *self.point) == "crash":
            self.platform.crash(self)
        return False

    def reach(self, phase, name):
        if self.is_stopped_at(phase, name):
            self.hang(self.platform.stop)

    async def areach(self, phase, name):
        if self.is_stopped_at(phase, name):
            await self.ahang(self.platform.stop)

    def hang(self, hasten, db=None, is_left=bool):
        """Block until an interruption. A thread of an async job gets none: it outlasts its task's cancel a little."""
        task, deadline_s = self.task, time.monotonic() + HANG_S
        cancels = task.cancelling() if task else 0
        hasten(self, blocks=True)
        if db:
            db.execute(f"SELECT pg_sleep({HANG_S})")
        while not (is_left() or (task and task.cancelling() > cancels)):
            if time.monotonic() > deadline_s:
                self.call("effect", "is never interrupted")
                break
            time.sleep(self.platform.poll_s)
        time.sleep(LINGER_S)

    async def ahang(self, hasten, db=None):
        hasten(self, blocks=False)
        if db:
            await db.execute(f"SELECT pg_sleep({HANG_S})")
        await asyncio.sleep(HANG_S)
        self.call("effect", "is never interrupted")

    def step(self, name, **options):
        return StepFunction(self, Step(name, **options)).decorated()


class StepFunction:
    def __init__(self, run, step):
        self.run, self.step = run, step

    def decorated(self):
        step = self.step
        function = self.plain if step.blocks else self.awaiting
        if not step.attempts:
            return function
        begin = self.transaction if step.blocks else self.atransaction
        return callboard.step(
            max_attempts=step.attempts,
            retry_after=int(step.backoff),
            **{"timeout": self.run.timer_s} if step.by == "timeout" else {},
            **{"transaction": begin} if step.transaction else {},
        )(function)

    def begin(self):
        count = self.run.call("effect", self.step.name)
        if self.step.emits:
            self.run.job.emit(f"{self.step.name}#{count}")
        return count, f"{self.step.name}#{count}"

    def interruption(self, count, value):
        """Return how to hasten the interruption that this call waits for, if any. Raise its error."""
        if self.run.is_stopped_at("in", value):
            return self.run.platform.stop
        if count > self.step.fails:
            return None
        if self.step.has_timer:
            return self.run.platform.expire_timer
        raise Snooze(0) if self.step.by == "snooze" else DeclinedError(Reason(count))

    @contextmanager
    def swallowing(self):
        try:
            yield
        except (Exception, *STOPS):
            if not self.step.swallows:
                raise

    async def hang_in_thread(self, hasten):
        left = threading.Event()
        try:
            await asyncio.to_thread(self.hang, hasten, None, left.is_set)
        finally:
            left.set()

    def hang(self, hasten, db, *is_left):
        try:  # a cancelled statement would keep a swallowing step from its commit, whatever the engine does
            self.run.hang(hasten, not self.step.swallows and db, *is_left)
        finally:
            self.run.call("has_stopped", self.step.name)

    def plain(self, argument=None):
        db, (count, value) = self.step.transaction and argument, self.begin()
        if db:
            db.execute(INSERT, (self.run.world, f"{self.run.label} {value}"))
        if hasten := self.interruption(count, value):
            with self.swallowing():
                self.hang(hasten, db)
        return value

    async def awaiting(self, db=None):
        count, value = self.begin()
        if db:
            await db.execute(INSERT, (self.run.world, f"{self.run.label} {value}"))
        if hasten := self.interruption(count, value):
            in_thread = self.step.function == "thread"
            with self.swallowing():
                await (self.hang_in_thread(hasten) if in_thread else self.ahang(hasten, db))
        return value

    async def ahang(self, hasten, db):
        try:
            await self.run.ahang(hasten, not self.step.swallows and db)
        finally:
            self.run.call("has_stopped", self.step.name)

    @contextmanager
    def transaction(self):
        with self.run.platform.connect(self.run) as db:
            yield db
        self.run.reach("committed", self.step.name)

    @asynccontextmanager
    async def atransaction(self):
        async with await self.run.platform.aconnect(self.run) as db:
            yield db
        self.run.reach("committed", self.step.name)


INSERT = "INSERT INTO ledger VALUES (%s, %s)"


@contextmanager
def hook(job):
    """Stand for an app's `around_job` hook that commits a transaction."""
    try:
        yield
    except (Exception, Snooze, *STOPS) as error:
        if (run := getattr(job.report, "model", None)) is None:
            raise
        run.call("log_error", repr(error))
        run.reach("raised", str(run.count("hook rolls back") + 1))
        run.call("effect", "hook rolls back")
        if not (run.hook == "swallows" and isinstance(error, STOPS)):
            raise
    else:
        if run := getattr(job.report, "model", None):  # else an earlier run has saved its state and result
            run.task = run.main_task = None
            run.reach("returned", str(count := run.call("effect", f"hook commits {run.seen}")))
            if run.hook == "fails" and count == 1:
                raise ConnectionError("the hook's commit has failed")


def define(is_async, compensate_on, timeout_s):
    def plain(world, label, function):
        run = Run(callboard.current_job(), world, label, function)
        return compiled(run.source)(run.job, run)

    async def awaiting(world, label, function):
        run = Run(callboard.current_job(), world, label, function)
        run.task = run.main_task = asyncio.current_task()
        return await compiled(run.source)(run.job, run)

    name = definition_name(is_async, compensate_on, timeout_s)
    return name, callboard.job(
        awaiting if is_async else plain,
        name=name,
        compensate_on={"PermanentError": callboard.PermanentError, "DeclinedError": DeclinedError}.get(compensate_on),
        timeout=timeout_s,
        max_attempts=JOB_ATTEMPTS,
        retry_after=0,
    )


def definition_name(is_async, compensate_on, timeout_s):
    return f"model.{'async' if is_async else 'plain'}{compensate_on}_{timeout_s}"


DEFINITIONS = dict(itertools.starmap(define, itertools.product((False, True), NAMED_ERRORS, TIMEOUTS_S)))
