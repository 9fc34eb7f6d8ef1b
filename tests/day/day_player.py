"""Plays a plan on real nodes, as a user would: by the command `callboard node`, pushes and admin commands."""

import importlib
import json
import math
import os
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from datetime import datetime
from pathlib import Path

import day_jobs
import pinned
import servers
from day_plan import CRON, CRON_PERIOD_S, NEVER, UNDEPLOYED
from day_runs import Note
from kit import eventually

import callboard

STORES = ("sqlite", "postgresql", "mariadb", "mysql", "redis")
APPS = {
    "process": "day_app",
    "thread": "day_app",
    "asyncio": "day_app_asyncio",
    "celery": "day_app_celery",
    "celery-late": "day_app_celery",
}
"""The app of each executor. `celery-late` is Celery with acks_late."""
_HERE = Path(__file__).parent
_LAUNCH = _HERE.parent / "servers" / "launch.py"
_READY_S = 90.0
_SETTLE_S = 3.0
"""Between the start of the first nodes and the day's, so that their worker processes are up."""
_POLL_S = 0.5
_AFTERWARDS_S = 1.5
"""For so long after the last job, the player watches for starts that should not happen."""


class NodeFailed(Exception):
    """Raised when a node never became ready, or has exited although the plan did not stop it."""


def obstacle(plan, executor):
    """Return why an executor can't play a plan, or ""."""
    if not executor.startswith("celery"):
        return ""
    tenants = {job.tenant for job in plan.jobs if job.tenant}  # a single one takes turns with nobody
    if len(tenants) > 1 or any(job.limit or job.serial or job.children for job in plan.jobs):
        return "Celery's tasks have no tenants, keys or child jobs"
    if executor == "celery" and any(node.killed_s < NEVER for node in plan.nodes):
        return "without acks_late, a lost task does not run again"
    return ""


def play(plan, store, executor, folder, deadline_s):
    """Play a plan and correct its times to the real ones. Return the notes, and when the day ended.

    Call it once in a process: it sets the environment, and imports an app.
    """
    with ExitStack() as stack:
        server = None if store == "sqlite" else stack.enter_context(getattr(servers, store)())
        url = server.url if server else f"sqlite:///{folder}/jobs.db"
        _set_environment(url, executor)
        queue = stack.enter_context(closing(callboard.connect(url)))  # also the client's connections
        client = stack.enter_context(callboard.Client(url))
        nodes = _Nodes(executor, folder)
        stack.callback(nodes.close)
        return _Player(plan, client, queue, nodes, executor, folder).play(deadline_s)


def _set_environment(url, executor):
    for name in [name for name in os.environ if name.startswith("CALLBOARD_")]:
        del os.environ[name]
    paths = [str(_HERE)]
    if executor.startswith("celery"):
        paths.append(pinned.packages("broker"))
        sys.path.append(paths[-1])
    os.environ.update(CALLBOARD_STORE=url, DAY_EXECUTOR=executor, PYTHONPATH=os.pathsep.join(paths), C_FORCE_ROOT="1")


class _Nodes:
    """The nodes' processes. Each has a log in the day's folder."""

    def __init__(self, executor, folder):
        self._executor, self._folder = executor, folder
        self._processes = {}
        self._signalled = set()

    def start(self, node):
        app = APPS[self._executor]
        how = ["--celery", app] if self._executor.startswith("celery") else ["--app", app, "--executor", self._executor]
        command = [
            sys.executable,
            "-m",
            "callboard",
            "node",
            *how,
            "--node-id",
            node.name,
            "--queue",
            f"{','.join(node.queues)}:{node.events[0].slots}",
        ]
        ends_with_us = [sys.executable, "-I", "-S", _LAUNCH, os.getpid(), os.getuid(), os.getgid(), int(signal.SIGKILL)]
        with self._log(node).open("w") as log:
            self._processes[node] = subprocess.Popen(
                [*map(str, ends_with_us), *command],
                cwd=self._folder,
                stdout=log,
                stderr=log,
                env=os.environ | {"DAY_NODE": node.name},
            )

    def ready_at(self, node):
        """Return the wall time at which a node logged that it is ready, or None."""
        self.check()
        for line in self._log(node).read_text().splitlines(keepends=True):
            if '"node.ready"' in line and line.endswith("\n"):
                return datetime.fromisoformat(json.loads(line)["time"]).timestamp()
        return None

    def send(self, node, signal_number):
        self._signalled.add(node)
        self._processes[node].send_signal(signal_number)

    def check(self):
        for node, process in self._processes.items():
            if node not in self._signalled and process.poll() is not None:
                raise NodeFailed(f"{node.name} exited with code {process.returncode}: see {self._log(node)}")

    def close(self):
        for process in self._processes.values():
            process.kill()
        for process in self._processes.values():
            process.wait()

    def _log(self, node):
        return self._folder / f"{node.name}.log"


@callboard.job(name=UNDEPLOYED)
def _undeployed(number, durations_s, between, gap_s, children):
    """Only the player defines this job."""


def _arguments(job):
    return job.number, job.durations_s, job.between, job.gap_s, [_arguments(child) for child in job.children]


class _Player:
    def __init__(self, plan, client, queue, nodes, executor, folder):
        self._plan, self._client, self._queue, self._nodes = plan, client, queue, nodes
        self._app = importlib.import_module(APPS[executor])
        self._push = self._push_tasks if executor.startswith("celery") else self._push_jobs
        self._notes_file = folder / day_jobs.NOTES
        self._notes_file.touch()
        self._begun_at = 0.0

    def play(self, deadline_s):
        first_nodes = [node for node in self._plan.nodes if not node.events[0].at_s]
        self._prepare(first_nodes)
        for event in sorted(self._plan.events, key=lambda event: event.at_s):
            if event.kind != "join" or event.node not in first_nodes:
                time.sleep(max(0.0, event.at_s - self._now_s()))
                event.sent_s = self._now_s()
                self._do(event)
                event.at_s = self._now_s()
        while self._now_s() < deadline_s and not self._is_complete():
            self._nodes.check()
            time.sleep(_POLL_S)
        time.sleep(_AFTERWARDS_S)
        notes, end_s = self._notes(), self._now_s()
        for node in self._plan.nodes:
            if node not in first_nodes:  # its slots count from when it is ready
                if (ready_at := self._nodes.ready_at(node)) is None:
                    raise NodeFailed(f"{node.name} never became ready: see its log, and the machine's load")
                node.events[0].at_s = ready_at - self._begun_at
        return notes, end_s

    def _now_s(self):
        return time.time() - self._begun_at

    def _prepare(self, first_nodes):
        for key, limit in self._plan.limits.items():
            self._client.limit_key(key, running=limit.running, rate=limit.rate, per=limit.per_s)
        leader, *others = first_nodes
        self._nodes.start(leader)
        eventually(lambda: self._nodes.ready_at(leader) and self._client.status().leader, _READY_S, "a node leads")
        for node in others:
            self._nodes.start(node)
        eventually(lambda: all(map(self._nodes.ready_at, others)), _READY_S, "the nodes are ready")
        time.sleep(_SETTLE_S)
        self._begun_at = self._add_cron_entry() if self._cron_jobs() else time.time()

    def _cron_jobs(self):
        return [job for job in self._plan.jobs if job.name == CRON]

    def _add_cron_entry(self):
        """Add it just after a multiple of its period, and return the wall time of its first tick."""
        time.sleep(CRON_PERIOD_S - time.time() % CRON_PERIOD_S + 0.05)
        scheduler = callboard.Scheduler(self._queue)
        scheduler.add(day_jobs.cron.bind(), f"@every {CRON_PERIOD_S}s")
        scheduler.sync("day")
        return math.ceil(time.time() / CRON_PERIOD_S) * CRON_PERIOD_S

    def _do(self, event):
        match event.kind:
            case "push":
                self._push(event.jobs)
            case "join":
                self._nodes.start(event.node)
            case "scale":
                self._client.scale(event.node.queues[0], event.slots, node=event.node.name)
            case "stop":
                self._nodes.send(event.node, signal.SIGTERM)
            case "kill":
                self._nodes.send(event.node, signal.SIGKILL)
            case "pause":
                self._client.pause("default")
            case "resume":
                self._client.resume("default")

    def _push_jobs(self, jobs):
        first = jobs[0]
        definition = _undeployed if first.name == UNDEPLOYED else getattr(self._app, first.name)
        calls = [definition.bind(*_arguments(job)) for job in jobs]
        options = {
            "queue": first.queue,
            "priority": first.priority,
            "delay": first.delay_s,
            "tenant": first.tenant,
            "limit": first.costs,
            "at_most_once": first.at_most_once,
            "serial": first.serial,
            "expires": first.expires_s,
        }
        options = {name: value for name, value in options.items() if value and value != NEVER}
        sent_s = self._now_s()
        if len(calls) == 1:
            self._queue.push(calls[0], **options)
        else:
            self._queue.push_many(calls, **options)
        pushed_s = self._now_s()
        for job in jobs:
            job.sent_s, job.pushed_s = sent_s, pushed_s

    def _push_tasks(self, jobs):
        for job in jobs:
            job.tenant = None
            job.sent_s = self._now_s()
            getattr(self._app, job.name).apply_async(
                (job.number, job.durations_s, job.gap_s),
                queue=job.queue,
                priority=0 if job.priority else 5,
                countdown=job.delay_s or None,
                expires=None if job.expires_s == NEVER else job.expires_s,
            )
            job.pushed_s = self._now_s()

    def _is_complete(self):
        ended = {(note.number, note.part) for note in self._notes() if note.what == "end"}
        return all((job.number, len(job.durations_s) - 1) in ended for job in self._plan.jobs if job.must_complete)

    def _notes(self):
        """Read the notes. Those of cron jobs get the numbers of the plan's ticks, in their order."""
        ticks = {"start": iter(self._cron_jobs()), "end": iter(self._cron_jobs())}
        notes = []
        for line in self._notes_file.read_text().split("\n")[:-1]:  # the last one may be half written
            what, number, part, written_at, node = line.split()
            note = Note(what, int(number), int(part), float(written_at) - self._begun_at, node)
            if note.number != day_jobs.CRON_NUMBER:
                notes.append(note)
            elif tick := next(ticks[what], None):
                notes.append(note._replace(number=tick.number))
        return notes
