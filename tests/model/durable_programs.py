"""Durable programs as data: their statements, their disturbances, a seeded generator, and smaller variants."""

from __future__ import annotations

import itertools
from dataclasses import MISSING, dataclass, fields, is_dataclass, replace
from typing import NamedTuple

ALWAYS = 99
JOB_ATTEMPTS = 2
STOPPED = " (stopped work)"
"""Added to a job's label for the last effects of its interrupted steps, which may come from a thread."""
OPERATOR = " (operator)"
"""Added to a job's label for the cancel by which the operator ends its refusal."""
LEFT = "left child"
SPARED = "spared"
"""The queue of that child, the follower and the reuser, which is never purged."""
NAMED_ERRORS = ("", "PermanentError", "DeclinedError")
"""What a job's `compensate_on` can name. The first is for a job without it."""
ROUNDS = (".0", ".1")
"""The suffixes of the names within a loop."""


@dataclass(frozen=True)
class Statement:
    name: str


@dataclass(frozen=True)
class Step(Statement):
    fails: int = 0  # so many calls of its function
    by: str = "error"  # or "snooze", its own "timeout", or that of an asyncio "wait_for" around it
    attempts: int = 0  # 0: it has no @callboard.step
    backoff: bool = False  # the job sleeps between attempts
    transaction: bool = False
    emits: bool = False
    swallows: bool = False  # its function catches an interruption, and returns
    function: str = "plain"  # or "async", or async with its work in a "thread"

    @property
    def blocks(self):
        """True if its function is plain. `wait_for` can't interrupt one that runs in the event loop."""
        return self.function == "plain" and (self.transaction or self.by != "wait_for")

    @property
    def has_timer(self):
        return self.by in ("timeout", "wait_for")


@dataclass(frozen=True)
class Miswritten(Statement):
    """A call of a step with options that is no proper step."""

    form: str = "lambda"  # or "direct", "unawaited"


@dataclass(frozen=True)
class Drift(Statement):
    """A step whose argument is a query that the step itself changes, and then a replay."""

    numbered: bool = False  # its name has a number as a word, as all names in a loop have
    explicit: bool = True  # else it is a lambda's default
    becomes_take: bool = False  # in the replay, new code calls `take` under its name


@dataclass(frozen=True)
class Sleep(Statement):
    pass


@dataclass(frozen=True)
class Receive(Statement):
    sent: str = "early"  # or "late", once the job sleeps; or "never"
    to_root: bool = False
    form: str = "receive"  # or "wait_first" with a second event, or within an asyncio "wait_for"
    event: str = ""  # by default, its own name

    @property
    def goes_to_root(self):
        """False where the root would accept the only answer, and `wait_first` may skip that as received before."""
        return self.to_root and not (self.event and (self.form, self.sent) == ("wait_first", "late"))


@dataclass(frozen=True)
class Take(Statement):
    count: int = 1
    posts: int = 1  # once, before a take that does not sleep
    late: bool = False  # instead, `count` more than that come once the job sleeps

    @property
    def batch(self):
        return self.posts + self.count * self.late


@dataclass(frozen=True)
class Compensate(Statement):
    fails: int = 0

    @property
    def job(self):
        return Job(self.name, (Step("undo", self.fails),))


@dataclass(frozen=True)
class Emit(Statement):
    pass


@dataclass(frozen=True)
class ChangeState(Statement):
    pass


@dataclass(frozen=True)
class Raise(Statement):
    permanent: bool = False
    times: int = ALWAYS


@dataclass(frozen=True)
class Except(Statement):
    body: tuple = ()
    handler: tuple = ()
    catches_stop: bool = False  # it names the exceptions of a cancel, a timeout and a snooze, too


@dataclass(frozen=True)
class Finally(Statement):
    """Its cleanup begins with a step of its own name, where a run that falls asleep leaves it."""

    body: tuple = ()
    cleanup: tuple = ()


@dataclass(frozen=True)
class Loop(Statement):
    body: tuple = ()


@dataclass(frozen=True)
class Job:
    name: str
    body: tuple = ()
    is_async: bool = False
    hook: str = "commits"  # or "fails" once after the return, or "swallows" a cancel or timeout
    compensate_on: str = ""  # one of NAMED_ERRORS


@dataclass(frozen=True)
class Child(Statement):
    job: Job
    bound: bool = False  # parent_close_policy="cancel"


@dataclass(frozen=True)
class Race(Statement):
    """`wait_first` of two children. The slow one does its work and waits; only then the fast one begins."""

    slow: Job
    fast: Job
    both_complete: bool = False  # before the parent wakes up


class Point(NamedTuple):
    job: str  # a label, such as "main/child3"
    phase: str
    name: str = ""


class Disturbance(NamedTuple):
    action: str
    point: Point


@dataclass(frozen=True)
class Program:
    main: Job
    serial: bool = False  # it has a key, for which FOLLOWER waits
    disturbances: tuple = ()
    publishes: bool = False  # before each statement, a job publishes that statement's name and what it has seen
    replaces: bool = False  # main has a replacing key. The operator cancels it by a push, and pushes before a retry
    leaves: str = ""  # an async main returns just after it has started a child with this close policy, which is not due

    @property
    def reuser(self):
        """The job that is pushed under a reused id. It has the same steps, so it would find their old results."""
        return replace(self.main, name="reuser", body=(Step("reuse"), *self.main.body))

    def actions_at(self, point):
        return [one.action for one in self.disturbances if one.point == point]

    def disturbed(self, action, point):
        return replace(self, disturbances=(*self.disturbances, Disturbance(action, point)))


FOLLOWER = Job("follower", (Step("follow"), ChangeState("followed")))


class Generator:
    """Random programs. Each weighs the kinds of statement anew, so that rare combinations are common in some."""

    def __init__(self, rng, *, transactions, compensate_on=""):
        self.compensate_on = compensate_on  # of the topmost job, and of some children
        self.rng, self.transactions, self.numbers = rng, transactions, itertools.count(1)
        self.serial = self.chance(0.3)
        weights = {
            Step: 8,
            Miswritten: 0.6,
            Drift: 0.6,
            Sleep: 1,
            Receive: 4,
            Compensate: 5,
            Emit: 2,
            Raise: 1,
            ChangeState: 4 * self.serial,
            Except: 4,
            Finally: 2,
            Loop: 1,
            Child: 4,
            Take: 3,
            Race: 1,
        }
        self.weights = {kind: weight * rng.choice((0.2, 1, 3)) for kind, weight in weights.items()}
        self.statements_left = rng.randint(3, 10)

    def chance(self, odds):
        return self.rng.random() < odds

    def pick(self, *choices):
        return self.rng.choice(choices)

    def program(self):
        return Program(self.job("main", 0), self.serial)

    def job(self, name, depth):
        job = Job(name, (), self.chance(0.4), self.pick(*["commits"] * 6, "fails", "swallows"))
        if self.compensate_on and (not depth or self.chance(0.6)):
            job = replace(job, compensate_on=self.compensate_on)
        kinds = [kind for kind in self.weights if not (depth and kind is ChangeState)]
        last = (Raise("end", permanent=True, times=self.pick(1, ALWAYS)),) * self.chance(0.15 if depth else 0.3)
        return replace(job, body=self.block(job, depth, kinds, 1 if depth else 2) + last)

    def block(self, job, depth, kinds, least=1):
        block = []
        for number in range(self.rng.randint(least, least + 2)):
            self.statements_left -= 1
            if self.statements_left < 0 or depth > 3:
                kinds = [kind for kind in kinds if kind not in (Except, Finally, Loop, Child, Race)]
            if self.statements_left >= 0 or number < least:
                (kind,) = self.rng.choices(kinds, [self.weights[kind] for kind in kinds])
                block.append(self.statement(kind, job, depth + 1, kinds))
        return tuple(block)

    def statement(self, kind, job, depth, kinds):
        number = next(self.numbers)
        name = f"{kind.__name__.lower()}{number}"

        def block(least=1, without=()):
            return self.block(job, depth, [kind for kind in kinds if kind not in without], least)

        return {
            Step: lambda: self.step(name, job, may_sleep=Sleep in kinds),
            Miswritten: lambda: Miswritten(name, self.pick("lambda", "direct", *["unawaited"] * job.is_async)),
            Receive: lambda: Receive(
                name,
                self.pick("early", "late", "late", "never"),
                self.chance(0.6),
                self.pick("receive", "wait_first", *["wait_for"] * job.is_async),
                self.pick("", "approved", "approved"),
            ),
            Drift: lambda: Drift(name, numbered=number % 3 > 0, explicit=number % 4 > 0, becomes_take=number % 5 == 0),
            Take: lambda: Take(name, self.pick(1, 1, 2), self.pick(0, 1, 3), self.chance(0.5)),
            Compensate: lambda: Compensate(name, self.pick(0, 0, 0, 1, ALWAYS)),
            Raise: lambda: Raise(name, self.chance(0.3), self.pick(1, 2, ALWAYS)),
            Except: lambda: Except(name, block(), block(0), self.chance(0.4)),
            Finally: lambda: Finally(name, block(), block(0, (Sleep, Receive, Take, Drift, Child, Race))),
            Loop: lambda: Loop(name, block(without=(Loop,))),
            Child: lambda: Child(name, self.job(name, depth), self.chance(0.65)),
            Race: lambda: Race(
                name, self.job(f"{name}_slow", depth), self.job(f"{name}_fast", depth), self.chance(0.5)
            ),
        }.get(kind, lambda: kind(name))()

    def step(self, name, job, *, may_sleep):
        attempts, fails = self.pick(0, 0, 1, 2, 3), self.pick(0, 0, 0, 1, 1, 2, ALWAYS)
        ways = ["error"] * 3 + ["snooze"] * (fails < ALWAYS) + ["timeout"] * bool(attempts)
        by = self.pick(*ways, *["wait_for"] * job.is_async) if fails else "error"
        transaction = self.chance(0.4) and attempts > 0
        return Step(
            name,
            fails,
            by,
            attempts,
            self.chance(0.2) and attempts > 1 and may_sleep and by != "wait_for",
            transaction and self.transactions,
            self.chance(0.25) and not transaction,
            self.chance(0.2),
            self.pick("plain", "async", "thread") if job.is_async else "plain",
        )


def is_valid(program):
    """Return False if shrinking has removed what another part needs."""

    def fits(part, job):
        options = set(vars(part).values())
        if not job.is_async and options & {"wait_for", "async", "thread", "unawaited"}:
            return False
        if isinstance(part, Step) and not part.attempts and (part.transaction or part.backoff or part.by == "timeout"):
            return False
        return all(fits(one, job) for block in options if isinstance(block, tuple) for one in block)

    return all(fits(job, job) for job in parts_of(program) if isinstance(job, Job))


def parts_of(node):
    """Yield a node, and all jobs and statements within it."""
    if is_dataclass(node):
        yield node
        node = (node.job,) if isinstance(node, Compensate) else tuple(vars(node).values())
    for part in node if isinstance(node, tuple) else ():
        yield from parts_of(part)


def smaller(node):
    """Yield the variants of a node with one part removed, unwrapped, or set to its default."""
    if type(node) is tuple:
        for index, part in enumerate(node):
            unwrapped = [part.body] if hasattr(part, "body") else []
            for middle in ((), *unwrapped, *((one,) for one in smaller(part))):
                yield node[:index] + middle + node[index + 1 :]
    elif is_dataclass(node):
        for field in fields(node):
            value = getattr(node, field.name)
            default = [] if field.default in (MISSING, value) else [field.default]
            yield from (replace(node, **{field.name: one}) for one in (*default, *smaller(value)))
