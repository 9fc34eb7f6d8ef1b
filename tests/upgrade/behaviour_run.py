"""One version's worker, with a job of each kind in the middle of its run, and the disruptions that can then hit it."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from urllib.parse import urlsplit

import behaviour_ledger as ledger
import pinned
from awake import AwakeClock
from behaviour_ledger import FIRST_CRASH, FIRST_RUN, GATES, LATER_CRASHES, LATER_RUNS, PAUSED, WAITING
from kit import eventually, family, state_of
from leftovers import MARK
from old_version import HERE
from servers.proxy import THERE, Proxy, through
from side_cluster import Producer

DEADLINE_S = 120.0
TIMEOUT_S = 10.0
"""Of jobs that are to time out. They reach their gates within milliseconds."""
QUIET_S = 5.0
"""After this long without a line in the ledger, no further job is going to start. Stalls of the machine don't count."""
_FOLDER = "COMPARE_FOLDER"


@dataclass(frozen=True)
class Worker:
    """A command that runs jobs.

    Attributes:
        executors: Each has a queue of its name.
        kinds: The jobs that each executor gets.
        disruptions: Each is a case of the comparison.
        stopping: What the command logs when it begins to stop.
    """

    app: str
    command: str
    executors: tuple[str, ...]
    kinds: tuple[str, ...]
    disruptions: tuple[str, ...]
    stopping: str = "node.signal"


JOBS = (
    *("process_pool", "plain", "async", "program", "unchecked_program", "threads", "saga", "limit_of_one"),
    *("at_most_once", "batched", "batched_classes"),
)
OWN_ENDS = ("raises", "permanent", "named_permanent", "retry_later", "declined_saga", "sleeps")
EXPIRING = ("expires_asleep", "expires_retrying", "expires_unstarted", "expires_prefetched")
TASKS = ("plain", "program", "acks_late", "acks_late_program", "acks_late_raises", "waiting")
UNHELD = ("waiting", *EXPIRING)
"""These are pushed once the others are at their gates. `waiting` then finds no free slot."""
COMMON = ("sigterm", "sigterm_all", "kill", "crash", "timeout", "cancel", "pause", "cut")
"""Both workers for Celery ignore a second SIGTERM."""
NODE = Worker(
    "behaviour_jobs",
    "callboard node --app behaviour_jobs --stop-grace 600 --queue compensations:1"
    " --queue process:{slots} --queue thread:30 --queue asyncio:30"
    " --executor thread=thread --executor asyncio=asyncio",
    ("process", "thread", "asyncio"),
    JOBS,
    (*COMMON, "sigterm_twice"),
)
WORKERS = {
    "node": NODE,
    "own_ends": replace(NODE, kinds=OWN_ENDS, disruptions=("sigterm_all", "kill")),
    "expiring": replace(
        NODE, command=NODE.command.replace("{slots}", "4"), kinds=("plain", *EXPIRING), disruptions=("expiry",)
    ),
    "celery_worker": Worker(
        "behaviour_tasks",
        "celery -A behaviour_tasks worker --queues celery_worker --concurrency {slots}",
        ("celery_worker",),
        TASKS,
        COMMON,
        stopping="Warm shutdown",
    ),
    "celery_node": Worker(
        "behaviour_tasks",
        "callboard node --celery behaviour_tasks --queue celery_node:{slots}",
        ("celery_node",),
        TASKS,
        COMMON,
    ),
}


def rows_of(worker: Worker, disruption: str) -> list[str]:
    """Return the names of the rows, in the order of their pushes."""
    kinds = ("crash", *worker.kinds) if disruption == "crash" else worker.kinds
    return [f"{executor} {kind}" for kind in kinds for executor in worker.executors]


class Run(ExitStack):
    """A worker and a producer of one version, in their own folder and database."""

    def __init__(self, worker: Worker, disruption: str, source: Path | None, url: str, folder: Path) -> None:
        """`source` is the folder with a commit's package, or None for the working tree."""
        super().__init__()
        self.worker, self.disruption, self.folder = worker, disruption, folder
        self.rows = rows_of(worker, disruption)
        self.held = [row for row in self.rows if row.split()[1] not in UNHELD]
        self.ids: dict[str, list[str]] = {}
        self.processes: list[subprocess.Popen[bytes]] = []
        self._source, self._url = source, url
        paths = [source, os.environ.get("PYTHONPATH"), pinned.packages("broker") if worker.kinds is TASKS else None]
        self._env = {
            name: value for name, value in os.environ.items() if name == MARK or not name.startswith("CALLBOARD_")
        } | {
            "APP": worker.app,
            _FOLDER: str(folder),
            "PYTHONPATH": os.pathsep.join(str(path) for path in paths if path),
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONUNBUFFERED": "1",
            "CALLBOARD_STORE": url,
            "CALLBOARD_SESSION_TTL": "600",  # a machine that stalls loses no job
            "CELERY_BROKER_URL": "callboard://",
            "CELERY_RESULT_BACKEND": "callboard://",
            "C_FORCE_ROOT": "1",
        }

    def play(self) -> dict[str, str]:
        """Return the record of each row: what its jobs wrote down, and how they ended."""
        for name in ("behaviour_ledger", "behaviour_producer", self.worker.app):
            shutil.copy(HERE / f"{name}.py", self.folder)
        self.touch(ledger.LEDGER)
        if self.disruption != "crash":
            self.touch(LATER_RUNS)
        self.proxy = self.enter_context(closing(Proxy(urlsplit(self._url).port)))
        self.callback(self._kill_all)
        self.call = self.enter_context(closing(Producer("the", self._env, "behaviour_producer.py", self.folder)))
        file = Path(self.call("source"))
        assert self._source is None or file.is_relative_to(self._source), f"{file} is not in {self._source}"
        self.start_worker()
        self._push()
        DISRUPTIONS[self.disruption](self)
        outcomes = {row: self.wait_ended(row) for row in self.rows}
        for row, (outcome, *_) in outcomes.items():
            if row.endswith("saga") and not (outcome.startswith("completed") or self.call("refused", self.ids[row])):
                self.wait(lambda row=row: "refunded" in self.events(row), f"{row} is compensated")
        self.processes[-1].terminate()  # a task is reported as revoked before it has stopped
        self.processes[-1].wait(DEADLINE_S)
        events = {row: ", ".join(event for event in self.events(row) if event != WAITING) for row in self.rows}
        return {row: f"{events[row] or 'no start'} => {', '.join(outcomes[row])}" for row in self.rows}

    def _push(self) -> None:
        for row in self.rows:
            is_to_time_out = self.disruption == "timeout" and row in self.held
            if row not in self.held:
                self._wait_at_gates(self.held)
            self.ids[row] = self.call("push", *row.split(), TIMEOUT_S if is_to_time_out else 3600)
            if row.endswith(" process_pool"):  # its fork would keep the pipes of a program that is just starting
                self._wait_at_gates([row])
        self._wait_at_gates(self.held)
        if self.disruption != "timeout":  # there, the first jobs may be over by now
            self.wait(lambda: self.call("started", [self.ids[row][0] for row in self.held]), "the starts are stored")

    def _wait_at_gates(self, rows: list[str]) -> None:
        for row in rows:
            self.wait(lambda row=row: WAITING in self.events(row), f"{row} is at its gate")

    def start_worker(self) -> None:
        command = self.worker.command.format(slots=len(self.held) // len(self.worker.executors))
        env = self._env | {"CALLBOARD_STORE": through(self._url, self.proxy.port)}
        with (self.folder / "worker.log").open("a") as log:
            arguments = [sys.executable, "-m", *command.split()]
            self.processes.append(subprocess.Popen(arguments, cwd=self.folder, env=env, stdout=log, stderr=log))

    def replace_worker(self) -> None:
        self.processes[-1].wait(DEADLINE_S)
        self.start_worker()

    def terminate(self, *, everything: bool = False) -> None:
        """Send SIGTERM, to parents first, and wait until the worker has begun to stop."""
        pid = self.processes[-1].pid
        _signal(family(pid) if everything else [pid], signal.SIGTERM)
        self.wait(lambda: self.worker.stopping in (self.folder / "worker.log").read_text(), "the worker stops")

    def touch(self, *names: str) -> None:
        for name in names:
            (self.folder / name).touch()

    def events(self, row: str) -> list[str]:
        return [event for name, _, event in ledger.read(self.folder) if name == row]

    def wait(self, predicate, what: str):
        return eventually(predicate, DEADLINE_S, f"{what}, in {self.folder}")

    def wait_ended(self, row: str, jobs: int | None = None) -> list[str]:
        """Return the outcomes of a row's jobs, or of its first ones."""
        job_ids = self.ids[row][:jobs]
        return self.wait(lambda: all(found := self.call("outcomes", job_ids)) and found, f"{row} has ended")

    def wait_quiet(self) -> None:
        with closing(AwakeClock()) as clock:
            first_seen_s: dict[int, float] = {}

            def is_quiet() -> bool:
                now_s = clock.boot_s()
                return now_s - first_seen_s.setdefault(len(ledger.read(self.folder)), now_s) > QUIET_S

            self.wait(is_quiet, "no more jobs start")

    def _kill_all(self) -> None:
        """Kill this run's processes. Some have outlived their parents, so they are found by a variable."""
        variable = f"{_FOLDER}={self.folder}".encode()

        def are_gone() -> bool:
            pids = [int(entry.name) for entry in Path("/proc").glob("[0-9]*") if variable in _environment_of(entry)]
            _signal(pids, signal.SIGKILL)
            return not pids

        self.wait(are_gone, "all processes have ended")
        for process in self.processes:
            process.wait()


def _environment_of(process: Path) -> list[bytes]:
    with suppress(OSError):  # it has ended, or is another user's
        return (process / "environ").read_bytes().split(b"\0")
    return []


def _signal(pids: list[int], number: int) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


def sigterm(run: Run) -> None:
    """The jobs end within the grace period."""
    run.terminate()
    run.touch(FIRST_RUN)
    run.replace_worker()


def sigterm_all(run: Run) -> None:
    """The same, but every process gets the signal, as on Heroku."""
    run.terminate(everything=True)
    run.touch(FIRST_RUN)
    run.replace_worker()


def sigterm_twice(run: Run) -> None:
    """The grace period ends before the jobs do."""
    run.terminate()
    node = run.processes[-1]

    def has_stopped() -> bool:
        node.terminate()  # signals that follow the first one closely count as one
        with suppress(subprocess.TimeoutExpired):
            node.wait(1)
        return node.returncode is not None

    run.wait(has_stopped, "a further signal stops the node")
    run.start_worker()


def kill(run: Run) -> None:
    run.processes[-1].kill()
    run.replace_worker()


def crash(run: Run) -> None:
    """A neighbour kills its process, and does so again once all lost jobs that can start have done so."""
    run.touch(FIRST_CRASH)
    for executor in {"thread", "asyncio"}.intersection(run.worker.executors):
        rows = [row for row in run.rows if row.startswith(executor)]
        run.wait(lambda rows=rows: any(run.events(row).count(WAITING) > 1 for row in rows), "a lost job runs again")
    run.wait_quiet()
    culprits = [int(pid) for row, pid, _ in ledger.read(run.folder) if row.endswith(" crash")]
    run.touch(LATER_CRASHES)
    run.wait(lambda: all(state_of(pid) in "ZX" for pid in culprits), "the processes have died")
    run.touch(*GATES)


def timeout(_run: Run) -> None:
    """The jobs were pushed with a short timeout, and their gate stays closed."""


def cancel(run: Run) -> None:
    for row in reversed(run.held):
        run.call("cancel", run.ids[row][0])


def pause(run: Run) -> None:
    for executor in run.worker.executors:
        run.call("pause", executor)
    run.touch(PAUSED, FIRST_RUN)
    for row in run.held:
        run.wait_ended(row, jobs=1)
    run.wait_quiet()
    (run.folder / PAUSED).unlink()
    for executor in run.worker.executors:
        run.call("resume", executor)


def cut(run: Run) -> None:
    """The jobs end while the store can't be reached, and the connections that were used meanwhile are then reset."""
    run.proxy.cut()
    run.touch(FIRST_RUN)
    run.wait(lambda: run.proxy.did[THERE], "the cut holds a request")
    run.wait_quiet()
    run.proxy.heal(late=False)


def expiry(run: Run) -> None:
    """The jobs' time runs out. The row `expires_prefetched` shows one that has waited on the node for its key."""
    run.touch(FIRST_RUN)
    for executor in run.worker.executors:
        row = f"{executor} expires_prefetched"
        run.ids[row] = run.wait(lambda row=row: _expired_after_prefetch(run, row), f"{row} is prefetched")[:1]


def _expired_after_prefetch(run: Run, row: str) -> list[str]:
    """Return those of the row's jobs. On a busy machine no job may count as brief, and then the row is pushed again."""
    job_ids = run.ids[row]

    def expired() -> list[str]:
        ended = [job_id for job_id, outcome in zip(job_ids, run.call("outcomes", job_ids), strict=True) if outcome]
        return ended if len(ended) >= len(job_ids) // 2 else []

    found = run.call("returned", run.wait(expired, f"the jobs of {row} without a key have expired"))
    run.touch(job_ids[0])
    if not found:
        run.ids[row] = run.call("push", *row.split(), 3600)
    return found


DISRUPTIONS = {
    one.__name__: one for one in (sigterm, sigterm_all, sigterm_twice, kill, crash, timeout, cancel, pause, cut, expiry)
}
CASES = [(name, disruption) for name, worker in WORKERS.items() for disruption in worker.disruptions]
