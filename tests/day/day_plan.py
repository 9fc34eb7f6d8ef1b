"""The plan of a day: its nodes, limits and jobs, and what happens when. Times are seconds from the day's start."""

import math
import random
from dataclasses import dataclass, field

NEVER = math.inf
UNDEPLOYED = "undeployed"
"""The name of a job that no node defines."""
CRON = "cron"
CRON_PERIOD_S = 2


@dataclass(eq=False)
class Job:
    """A job that sleeps once for each of its durations. `between` them lies a "retry", a "sleep" or its "children".

    Attributes:
        group: the row of the report that it counts for.
        sent_s, pushed_s: when its push begins, and when that has returned.
        gap_s: the delay of its retry, or the length of its sleep.
        cost: its cost under its limit key.
        other_key: a second limit key, which no other job has.
        follows: the job before it with the same serial key.
    """

    number: int
    group: str
    sent_s: float
    pushed_s: float
    durations_s: tuple[float, ...]
    name: str = "work"
    queue: str = "default"
    priority: int = 0
    delay_s: float = 0.0
    expires_s: float = NEVER
    tenant: str | None = None
    limit: str | None = None
    cost: int = 1
    other_key: str | None = None
    at_most_once: bool = False
    serial: str | None = None
    between: str | None = None
    gap_s: float = 0.0
    follows: Job | None = field(default=None, repr=False)
    parent: Job | None = field(default=None, repr=False)
    children: list[Job] = field(default_factory=list, repr=False)

    @property
    def expired_s(self):
        return self.pushed_s + self.expires_s

    @property
    def costs(self):
        """Its limit keys with their costs."""
        return {key: cost for key, cost in ((self.limit, self.cost), (self.other_key, 1)) if key}

    @property
    def must_complete(self):
        return self.name != UNDEPLOYED and self.expires_s == NEVER


@dataclass
class Limit:
    """The limits of a key. With a `floor` it has a backlog, and must deliver that share of what they allow."""

    running: int
    rate: int | None = None
    per_s: float = 1.0
    floor: float = 0.0


@dataclass(eq=False)
class Event:
    """Something that the player does. It corrects the times: `sent_s` is when it began, `at_s` when it took effect.

    Attributes:
        kind: "push" of `jobs`; "join", "scale", "stop" or "kill" of a `node`, which then has `slots`; "pause" or
            "resume" of the default queue.
    """

    kind: str
    sent_s: float
    at_s: float
    jobs: list[Job] = field(default_factory=list)
    node: Node | None = field(default=None, repr=False)
    slots: int = 0


@dataclass(eq=False)
class Node:
    """A node with one pool. Its first event is its join."""

    name: str
    queues: tuple[str, ...]
    events: list[Event] = field(default_factory=list)

    def slots_at(self, at_s):
        for event in reversed(self.events):
            if event.at_s <= at_s:
                return event.slots
        return 0

    @property
    def killed_s(self):
        return self.events[-1].at_s if self.events[-1].kind == "kill" else NEVER


class Plan:
    """A day, which a function of `day_kinds` fills in. All its randomness comes from `chance`."""

    def __init__(self, seed):
        self.chance = random.Random(seed)
        self.nodes: list[Node] = []
        self.limits: dict[str, Limit] = {}
        self.jobs: list[Job] = []
        self.events: list[Event] = []
        self.pauses: list[tuple[Event, Event]] = []
        self._last_of_serial_key: dict[str, Job] = {}

    def join(self, *slots, queues=("default",), at_s=0):
        """Add a node for each number of slots. The day's first node leads."""
        for count in slots:
            self.nodes.append(Node(f"n{len(self.nodes)}", queues))
            self.change(at_s, "join", len(self.nodes) - 1, count)

    def change(self, at_s, kind, node_number, slots=0):
        """Scale, stop or kill a node. Give each node's changes in the order of their times."""
        node = self.nodes[node_number]
        node.events.append(self._add_event(kind, at_s, node=node, slots=slots))

    def pause(self, at_s, until_s):
        self.pauses.append((self._add_event("pause", at_s), self._add_event("resume", until_s)))

    def push(self, group, at_s, durations_s, **options):
        """Add one push, with a job for each duration or tuple of durations. `children` are given as durations."""
        self._add_event("push", at_s, jobs=[self._add_job(group, at_s, one, **options) for one in durations_s])

    def stream(self, group, per_second, begin_s, end_s, duration_s, **options):
        """Add single pushes at random times. The duration and each option may be a function that draws it."""
        at_s = begin_s
        while (at_s := at_s + self.chance.expovariate(per_second)) < end_s:
            self.push(group, at_s, [_drawn(duration_s)], **{name: _drawn(one) for name, one in options.items()})

    def cron(self, until_s):
        """Add the jobs of a cron entry, whose first tick is the day's start."""
        for tick_s in range(0, until_s, CRON_PERIOD_S):
            self._add_job("cron", tick_s, 0.001, name=CRON)

    def weighted(self, weights):
        """Return a function that draws one of the keys."""
        return lambda: self.chance.choices(list(weights), weights.values())[0]

    def uniform(self, low, high):
        """Return a function that draws a number."""
        return lambda: self.chance.uniform(low, high)

    def _add_event(self, kind, at_s, **fields):
        self.events.append(Event(kind, at_s, at_s, **fields))
        return self.events[-1]

    def _add_job(self, group, at_s, duration_s, children=(), **options):
        durations_s = duration_s if isinstance(duration_s, tuple) else (duration_s,)
        job = Job(len(self.jobs), group, at_s, at_s, durations_s, **options)
        self.jobs.append(job)
        job.children = [self._add_job("child", at_s, one, parent=job) for one in children]
        if job.limit:
            self.limits.setdefault(job.limit, Limit(running=1))
        if job.serial:
            job.follows = self._last_of_serial_key.get(job.serial)
            self._last_of_serial_key[job.serial] = job
        return job


def _drawn(value):
    return value() if callable(value) else value
