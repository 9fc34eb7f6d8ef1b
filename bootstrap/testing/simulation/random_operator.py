"""An operator who pauses, stops keys, changes limits, cancels, reschedules, scales, drains and deploys.

It uses the real commands.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from callboard.actors.admin.commands import execute
from callboard.core.errors import Conflict
from callboard.core.lifecycle import LIVE
from callboard.core.messages import (
    CancelJob,
    Done,
    DrainNode,
    PauseName,
    RescheduleJob,
    Scale,
    SetKeyLimit,
    SetPaused,
    StopKey,
)
from callboard.core.records import JobState
from callboard.core.storage.key_lists import tenant_and_keys

from .limited_jobs import BRIEF
from .locked_jobs import LIMITS, UPDATE
from .world import Process, ServerCall, Sleep

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.messages import Message
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

    from .checks import Checks
    from .locked_jobs import Workload
    from .node import Node
    from .world import Activity, Server

_ACTIONS: Final = 20
_MOMENT_S: Final = 0.5
"""The time within which a lower limit applies, unless there are faults."""


class _Connection:
    """The operator's store. Each call takes time, but arrives just once, so the checks know what is in effect."""

    def __init__(self, checks: Checks, server: Server, sleep: Callable[[float], None]) -> None:
        self._checks = checks
        self._server = server
        self._sleep = sleep

    def __getattr__(self, name: str) -> Callable[..., Any]:
        return partial(self._call, name)

    def _call(self, name: str, *args: Any, **more: Any) -> Any:
        world = self._checks.world
        self._sleep(world.random.uniform(0.001, 0.01))
        operation = partial(getattr(self._checks.store, name), *args, **more)
        return world.execute("user", ServerCall(self._server, name, operation, args))


class RandomOperator:
    """One seed's operator. Actions overlap, unless they are of one kind and have the same target."""

    def __init__(self, checks: Checks, nodes: Sequence[Node], workload: Workload, *, calm: bool) -> None:
        self._checks = checks
        self._world = checks.world
        self._rng = checks.world.random
        self._nodes = {node.name: node for node in nodes}
        self._keys = workload.keys
        self._needs_deploy = workload.needs_deploy
        self._calm = calm
        self._process = Process("user")
        self._store = cast("JobStore", _Connection(checks, nodes[0].store_server, self._sleep))
        self._under_way: set[tuple[Callable[[str], None], str]] = set()

    def operate(self) -> Activity:
        """Act at random, and end when each pause, stop, scale and drain has been undone."""
        names = list(self._nodes)
        targets: dict[Callable[[str], None], Sequence[str]] = {
            self._pause: "aab",
            self._pause_name: (UPDATE, UPDATE, BRIEF, "flaky"),
            self._stop_key: self._keys,
            self._change_limit: self._keys,
            self._cancel: self._keys,
            self._reschedule: ("with keys", "without keys", "with a serial key"),
            self._scale: "a",
            self._drain: names,
            self._deploy: ("rolling", "at once"),
        }
        actions = self._rng.sample(list(targets), self._rng.randint(3, 6))  # with all at once, few jobs would run
        plan = self._rng.choices(actions, k=_ACTIONS)
        if self._needs_deploy:
            plan[self._rng.randrange(_ACTIONS // 2)] = self._deploy
        for action in plan:
            yield Sleep(self._rng.uniform(0.1, 1.8))
            target = self._rng.choice(targets[action])
            if (action, target) not in self._under_way:
                self._under_way.add((action, target))
                self._world.begin(self._process, partial(self._act, action, target))
        while self._under_way:
            yield Sleep(0.5)

    def _act(self, action: Callable[[str], None], target: str) -> None:
        action(target)
        self._under_way.remove((action, target))

    def _pause(self, queue: str) -> None:
        self._await_prefetched(lambda job: job.queue == queue)
        self._block(SetPaused(queue, paused=True), SetPaused(queue, paused=False))

    def _pause_name(self, name: str) -> None:
        self._await_prefetched(lambda job: job.name == name)
        self._block(PauseName(name), PauseName(name, paused=False))

    def _stop_key(self, key: str) -> None:
        self._await_prefetched(lambda job: key in tenant_and_keys(job.key_spec)[1])
        self._block(StopKey(key), StopKey(key, stopped=False))

    def _await_prefetched(self, is_affected: Callable[[JobRecord], bool]) -> None:
        """Wait up to three seconds for a command's worst moment: an affected job waits on a node."""
        before: set[str] = set()
        for _ in range(60):
            running = self._checks.store.jobs(JobState.RUNNING, None, 100)
            prefetched = {job.id for job in running if job.started_ms is None and is_affected(job)}
            if prefetched & before:
                return
            before = prefetched
            self._sleep(0.05)

    def _block(self, command: SetPaused | PauseName | StopKey, undo: Message) -> None:
        warning = self._order(command).text
        self._world.tell("user", "is warned" if warning else "is confirmed", command)
        if not warning:
            self._checks.commands.confirmed(command)
        self._sleep_a_while()
        self._checks.commands.lifted(command)
        self._order(undo)

    def _change_limit(self, key: str) -> None:
        locks = self._checks.locks
        running = self._rng.choice(LIMITS[key])
        locks.set_limit(key, max(running, locks.limit_of(key)))
        self._order(SetKeyLimit(key, running, self._rng.choice((None, None, None, 10))))
        unread = self._checks.unread_changes()
        self._sleep(_MOMENT_S)
        while not self._calm and unread & self._checks.unread_changes():
            self._sleep(_MOMENT_S)
        locks.set_limit(key, running)

    def _cancel(self, key: str) -> None:
        """Cancel one of a key's next jobs."""
        specs = self._checks.limits.specs
        live = [one for one, spec in specs.items() if key in spec.keys and self._checks.rows[one].state in LIVE]
        if live:
            self._order(CancelJob(self._rng.choice(live[:4])))

    def _reschedule(self, kind: str) -> None:
        """Put off one of the next jobs of a kind, and move it again just as it becomes due."""
        rows = self._checks.rows
        waiting = [
            one for one, row in rows.items() if row.state in LIVE and not row.started and self._kind(one) == kind
        ]
        if not waiting:
            return
        job_id = self._rng.choice(waiting[:4])
        for _ in range(4):
            delay_s = self._rng.choice((0.0, 0.1, 0.4, 1.5))
            self._checks.commands.moves(job_id)
            self._checks.locks.gives_up_place(job_id)
            try:
                due_ms = self._order(RescheduleJob(job_id, delay_s)).count
            except Conflict as error:
                self._world.tell("user", "is refused", error)
                return
            self._world.tell("user", "has rescheduled", job_id)
            self._checks.commands.rescheduled(job_id, due_ms, self._checks.store.store_now_ms())
            self._sleep(max(0.0, delay_s - self._rng.uniform(0.02, 0.08)))

    def _kind(self, job_id: str) -> str:
        spec = self._checks.limits.specs.get(job_id)
        return "without keys" if spec is None else "with a serial key" if spec.serial else "with keys"

    def _scale(self, queue: str) -> None:
        self._order(Scale(queue, self._rng.choice((0, 1, 1, 4)), self._rng.choice((None, None, None, *self._nodes))))
        self._sleep(self._rng.uniform(1.0, 5.0))
        self._order(Scale(queue, None))

    def _drain(self, name: str) -> None:
        self._order(DrainNode(name, draining=True))
        self._sleep_a_while()
        self._order(DrainNode(name, draining=False))

    def _deploy(self, how: str) -> None:
        """Stop each node. The service manager starts it again."""
        self._world.tell("user", "deploys", how)
        for node in self._nodes.values():
            boots = node.boots
            if node.main.alive:
                node.stop()
            while how == "rolling" and node.boots == boots:
                self._sleep(0.2)
        self._sleep(5.0)

    def _order(self, command: Message) -> Done:
        self._world.tell("user", f"orders {type(command).__name__}", command)
        return cast("Done", execute(self._store, command, sleep=self._sleep))

    def _sleep_a_while(self) -> None:
        self._sleep(self._rng.choice((0.02, 0.3, 1.0, 2.5)))

    def _sleep(self, seconds: float) -> None:
        self._world.wait(self._process, Sleep(seconds))
