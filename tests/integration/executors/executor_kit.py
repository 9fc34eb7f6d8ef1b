"""Helpers for the executor tests: a recording listener, a rig of host and pool, and process inspection."""

from __future__ import annotations

import itertools
import logging
import threading
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from callboard.backends.clock import SystemClock
from callboard.backends.executors.options import ExecutorOptions
from callboard.core.body import encode_body
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.records import Step, TakenJob, Token
from callboard.core.storage.assignments import ASSIGNMENT_SPAN, ranges_of
from callboard.runtime.node import host_class

APP = str(Path(__file__).with_name("executor_app.py"))
ODD_APP = str(Path(__file__).with_name("executor_odd_app.py"))
"""It has all jobs of the other one, too."""
CLOCK = SystemClock()
DEADLINE_S = 30.0
FAR_S = 1e8


def id_of(token):
    """Return a rig job's id. Ids count up as in a batch, so that similar jobs form one assignment."""
    batch, offset = divmod(token.seq, ASSIGNMENT_SPAN)
    return f"{0:012x}f{batch:015x}{offset:04x}"


class Recorder:
    """Records a pool's callbacks. A second outcome of one job is an error."""

    def __init__(self):
        self.ends: dict[Token, RunEnd] = {}
        self.doubled: list[Token] = []
        self.runs = []
        self.events = []
        self.lost_waiting = 0
        self.reserved = []
        self.changed = threading.Condition()

    def on_ends(self, completed, others):
        with self.changed:
            self.runs += completed
            for end in (*(RunEnd(token, EndKind.COMPLETED) for run in completed for token in run.each()), *others):
                if end.token in self.ends:
                    self.doubled.append(end.token)
                self.ends[end.token] = end
            self.changed.notify_all()

    def on_reserved(self, tokens):
        with self.changed:
            self.reserved += tokens
            self.changed.notify_all()

    def on_lost_waiting(self, jobs):
        self.lost_waiting = jobs
        self.on_readiness()

    def on_readiness(self):
        with self.changed:
            self.changed.notify_all()

    def on_events(self, events):
        with self.changed:
            self.events += events
            self.changed.notify_all()

    def wait(self, predicate, what, deadline_s=DEADLINE_S):
        with self.changed:
            assert self.changed.wait_for(lambda: predicate(self), deadline_s), f"never reported: {what}"

    def of(self, event):
        return [logged for logged in self.events if logged.event == event]


class Rig:
    """A host and a pool of it, and jobs for them."""

    def __init__(self, host, pool, recorder):
        self.host, self.pool, self.recorder = host, pool, recorder
        self.submitted: list[Token] = []
        self._seq = itertools.count(1)

    def job(
        self,
        name,
        *,
        timeout_s=None,
        losses=0,
        attempt=1,
        step=Step.HANDLE,
        error=None,
        body=None,
        headers=None,
        **arguments,
    ):
        seq = next(self._seq)
        return TakenJob(
            ref=seq,
            id=id_of(Token(7, seq)),
            token=Token(7, seq),
            name=name,
            queue="q",
            body=encode_body(name, arguments, {"h": headers} if headers else {}) if body is None else body,
            attempt=attempt,
            losses=losses,
            step=step,
            max_attempts=None,
            timeout_s=timeout_s,
            backoff=None,
            error=error,
            has_failed_hook=False,
            pushed_ms=0,
        )

    def submit(self, *jobs):
        self.submitted += [job.token for job in jobs]
        self.pool.submit(ranges_of(jobs))
        return [job.token for job in jobs]

    def start(self, name, **options):
        (token,) = self.submit(self.job(name, **options))
        return token

    def end(self, token, deadline_s=DEADLINE_S):
        self.recorder.wait(lambda recorder: token in recorder.ends, f"the end of {token}", deadline_s)
        return self.recorder.ends[token]

    def run(self, name, **options):
        return self.end(self.start(name, **options))

    def kinds(self, tokens):
        return [self.end(token).kind for token in tokens]

    def output(self, token=None):
        return [
            event.fields["line"] for event in self.recorder.of("job.output") if token is None or event.token == token
        ]


def _options(variables=None, **options):
    """Without a store of their own, jobs would write their warnings to a file in the working directory."""
    return ExecutorOptions(variables={"CALLBOARD_STORE": "memory://", **(variables or {})}, **options)


@contextmanager
def running(kind, slots=2, *, app=(APP,), lease_s=FAR_S, **options):
    """A rig whose pool has started, on a host of its own."""
    host = host_class()(app, kind, _options(**options), CLOCK)
    try:
        host.start()
        with _pool_on(host, slots, lease_s) as rig:
            yield rig
    finally:
        host.stop()


class Troubles(logging.Handler):
    """Collects the errors that executor threads survived: bugs that a later poll could hide."""

    def __init__(self):
        super().__init__(logging.ERROR)
        self.seen = []

    def emit(self, record):
        self.seen.append(logging.Formatter().format(record))


@contextmanager
def _pool_on(host, slots, lease_s):
    """A pool that has started; afterwards every job must have had exactly one end, and nothing be left."""
    recorder, pool, troubles = Recorder(), host.executor("q", slots), Troubles()
    logger = logging.getLogger("callboard.executors")
    logger.addHandler(troubles)
    try:
        pool.set_lease(lease_s)
        pool.start(recorder)
        rig = Rig(host, pool, recorder)
        yield rig
    finally:
        pool.stop(CLOCK.boot_s())
        logger.removeHandler(troubles)
    assert not troubles.seen, troubles.seen[0]
    assert not recorder.doubled
    assert not pool.processes.links
    assert set(recorder.ends) <= set(rig.submitted)


class Hosts:
    """Hosts that serve the tests of a file in turn, as each starts an interpreter and imports an app."""

    def __init__(self, *, app=(APP,), **options):
        self._app, self._options = app, _options(**options)
        self._hosts = {}

    def running(self, kind, slots=2):
        """As the function `running`, on the host of this kind."""
        if kind not in self._hosts:
            self._hosts[kind] = host_class()(self._app, kind, self._options, CLOCK)
            self._hosts[kind].start()
        return _pool_on(self._hosts[kind], slots, FAR_S)

    def close(self):
        """End them."""
        for host in self._hosts.values():
            host.stop()


def lasting_hosts(**options):
    """A fixture of a file: its Hosts."""

    @pytest.fixture(scope="module")
    def hosts():
        with closing(Hosts(**options)) as made:
            yield made

    return hosts


def pids(path):
    """The numbers in a file, one a line; none while it is not there."""
    try:
        return [int(word) for word in Path(path).read_text().split()]
    except FileNotFoundError:
        return []


def alive(pid):
    """Return whether a process runs: not if it is a zombie."""
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except FileNotFoundError, ProcessLookupError:
        return False
    return state != "Z"


def lines(path):
    """The lines of a file."""
    try:
        return Path(path).read_text().splitlines()
    except FileNotFoundError:
        return []
