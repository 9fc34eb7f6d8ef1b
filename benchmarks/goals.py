"""The goals: ratios within one run, and how far they were reached."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from calls import GATHER, MANY, metric
from contenders import CONTENDERS, NODE, RUBY
from loads import INBOXES, REPLIES
from measure import table as markdown_table

if TYPE_CHECKING:
    from results import Results

THREAD = "callboard-redis-thread"
Reached = tuple[float, str] | None
"""A ratio, and what it is against; None where something was not measured."""
MISSED = "**not met**"
FAR = 1.6
"""Times worse than the best: such a peer would hardly become the best in another repetition."""
Find = Callable[["Results"], Reached]


@dataclass(frozen=True)
class Goal:
    """One line of the table.

    Attributes:
        goal: a ratio or a size, at least (or at most, where less is better).
        find: the ratio reached; with every write on the disk of Redis before it answers.
        easy: the same where Redis syncs each second.
        limit: the ratio that its bare limit reaches.
    """

    what: str
    goal: float
    find: Find
    easy: Find | None = None
    less: bool = False
    unit: str = "x"
    limit: Find | None = None

    def verdict(self, reached: Reached) -> str:
        """In a word."""
        if reached is None:
            return "not measured"
        return "met" if (reached[0] <= self.goal if self.less else reached[0] >= self.goal) else MISSED


@dataclass(frozen=True)
class _Against:
    """Ours as a multiple of another's, in the same measure unless `their_measure` names one."""

    ours: str
    theirs: str
    measure: str
    their_measure: str = ""

    def __call__(self, results: Results) -> Reached:
        ours = results.median(self.ours, self.measure)
        theirs = results.median(self.theirs, self.their_measure or self.measure)
        return (ours / theirs, self.theirs) if ours and theirs else None

    def deciding(self, _results: Results) -> set[str]:
        """Return the contenders that decide the goal."""
        return {self.ours, self.theirs}


class _Above(_Against):
    """Ours minus another's."""

    def __call__(self, results: Results) -> Reached:
        ours, theirs = results.median(self.ours, self.measure), results.median(self.theirs, self.measure)
        return (ours - theirs, self.theirs) if ours and theirs else None


@dataclass(frozen=True)
class _AgainstBest:
    """Ours as a multiple of the best Python peer's on the same place, in the same measure unless ours is named."""

    ours: str
    place: str
    measure: str
    less: bool = False
    our_measure: str = ""

    def __call__(self, results: Results) -> Reached:
        measured, ours = self._peers(results), results.median(self.ours, self.our_measure or self.measure)
        if not measured or not ours:
            return None
        best = (min if self.less else max)(measured, key=measured.__getitem__)
        return ours / measured[best], best

    def deciding(self, results: Results) -> set[str]:
        """Return the contenders that decide the goal, without peers that are far behind the best."""
        measured = self._peers(results)
        best = (min if self.less else max)(measured.values(), default=0.0)
        far = best * FAR if self.less else best / FAR
        return {self.ours, *(name for name, value in measured.items() if (value <= far if self.less else value >= far))}

    def _peers(self, results: Results) -> dict[str, float]:
        peers = [
            one.name
            for one in CONTENDERS
            if one.place == self.place and one.environment not in {"callboard", NODE, RUBY}
        ]
        return {name: value for name in peers if (value := results.median(name, self.measure))}


@dataclass(frozen=True)
class _Own:
    """Ours as it is."""

    ours: str
    measure: str

    def __call__(self, results: Results) -> Reached:
        ours = results.median(self.ours, self.measure)
        return None if ours is None else (ours, "")

    def deciding(self, _results: Results) -> set[str]:
        """Return the contenders that decide the goal."""
        return {self.ours}


def _easy(name: str) -> str:
    return f"{name.replace('-redis', '')}-everysec"


def _redis(what: str, goal: float, measure: str, theirs: str = "", *, less: bool = False) -> Goal:
    """On both kinds of Redis, against one other or the best peer."""
    if theirs:
        bare = theirs == "bare-redis"
        find = _Against(THREAD, theirs, measure)
        easy = _Against(_easy(THREAD), "bare-redis-everysec" if bare else _easy(theirs), measure)
    else:
        find = _AgainstBest(THREAD, "redis", measure, less=less)
        easy = _AgainstBest(_easy(THREAD), "redis-everysec", measure, less=less)
    return Goal(what, goal, find, easy, less=less)


def _against_plain(name: str, what: str) -> _Against:
    return _Against(name, name, f"real {what}", "real plain")


def _count(what: str, load: str, ours: str = "load-postgresql", **most: float) -> list[Goal]:
    return [
        Goal(f"{what} on PostgreSQL: {unit}", goal, _Own(ours, f"{load} {unit}"), less=True, unit=unit)
        for unit, goal in most.items()
    ]


_LOAD, _REMOTE, _CALLS = "load-postgresql", "remote-postgresql", "calls-postgresql"
_KEYS = ("key", "tenant", "serial key")
_POSTGRESQL = "callboard-postgresql-thread"
_REAL = "real-thread-postgresql"
_DAY, _ASYNC_DAY = "steady-process", "steady-asyncio"
_NODE, _WORKER, _CELERY = "steady-celery-node", "steady-celery-worker", "steady-celery-redis"
GOALS = (
    *_count("a job of an ordinary day", "light", _DAY, statements=8, commits=3),
    *_count("a tenant's job of an ordinary day (asyncio)", "tenants", _ASYNC_DAY, statements=16),
    Goal("a job of an ordinary day on Redis", 40, _Own("steady-redis", "light statements"), less=True, unit="commands"),
    *(
        Goal(f"an ordinary day: {what}", goal, _Against(ours, theirs, name), less=True)
        for what, goal, ours, theirs, name in (
            ("the server's CPU", 0.9, _DAY, "steady-oban", "light server cpu"),
            ("wait p50", 0.5, _DAY, "steady-oban", "light p50"),
            ("wait p99", 0.9, _DAY, "steady-oban", "light p99"),
            ("wait p99 after a quiet minute, asyncio", 1, _ASYNC_DAY, "steady-oban", "burst p99"),
            ("wait p50, 2 ms away", 0.7, "steady-far-process", "steady-far-oban", "light p50"),
            ("wait p99, 2 ms away", 0.5, "steady-far-process", "steady-far-oban", "light p99"),
            ("wait p50 of Celery tasks on a node, 100/s", 1, _NODE, _CELERY, "light p50"),
            ("wait p50 of Celery tasks on a node, 400/s", 1, _NODE, _CELERY, "busy p50"),
            ("CPU of Celery's worker on callboard, 100/s", 1.5, _WORKER, _CELERY, "light worker cpu"),
            ("CPU of Celery's worker on callboard, 400/s", 1.5, _WORKER, _CELERY, "busy worker cpu"),
        )
    ),
    Goal(
        "added memory of Celery's worker on callboard", 60, _Above(_WORKER, _CELERY, "light pss"), less=True, unit="MiB"
    ),
    Goal(
        "the server's CPU at the end of an open snapshot, against before",
        1.3,
        _Against("snapshot-asyncio", "snapshot-asyncio", "snapshot server cpu", "before snapshot server cpu"),
        less=True,
    ),
    _redis("drain on Redis, thread, against the fastest peer", 30, "drain noop"),
    Goal(
        "drain on SQLite, thread, against the fastest peer",
        40,
        _AgainstBest("callboard-sqlite-thread", "sqlite", "drain noop"),
    ),
    Goal(
        "drain on PostgreSQL, thread, against the fastest peer",
        30,
        _AgainstBest(_POSTGRESQL, "postgresql", "drain noop"),
    ),
    Goal(
        "backlog of single pushes on PostgreSQL, against PgQueuer with batches of 100",
        2,
        _Against(_LOAD, "pgqueuer-100", "backlog plain rate", "drain noop"),
    ),
    Goal("drain on PostgreSQL, thread, against graphile-worker", 2, _Against(_POSTGRESQL, "graphile", "drain noop")),
    Goal("drain on Redis, thread, against BullMQ", 10, _Against(THREAD, "bullmq", "drain noop")),
    Goal("drain on Redis, thread, against Sidekiq", 10, _Against(THREAD, "sidekiq", "drain noop")),
    _redis("bulk push on Redis against the bare pipeline", 1, "bulk push", "bare-redis"),
    *(
        Goal(
            f"bulk push on {store} against the bare pipeline",
            1,
            _Against(f"callboard-{store.lower()}-thread", f"bare-{store.lower()}", "bulk push"),
        )
        for store in ("SQLite", "PostgreSQL", "MariaDB")
    ),
    Goal(
        "CPU for a job of 10 ms of sleep, thread, against the leanest peer",
        0.5,
        _AgainstBest(THREAD, "redis", "cpu sleep 10 ms", less=True),
        less=True,
    ),
    _redis("single push on Redis against the fastest peer", 1.2, "single push"),
    _redis("idle latency p50 on Redis against the best peer", 0.9, "idle p50", less=True),
    _redis("idle latency p99 on Redis against the best peer", 0.9, "idle p99", less=True),
    Goal("bytes of a waiting job on Redis", 30, _Own(THREAD, "bytes"), less=True, unit="bytes"),
    Goal("bytes of a waiting job on PostgreSQL", 40, _Own(_POSTGRESQL, "bytes"), less=True, unit="bytes"),
    _redis("RSS, thread, against Dramatiq", 0.9, "rss", "dramatiq", less=True),
    *(
        Goal(
            f"jobs with {what} on {store}, thread, against plain ones",
            0.5,
            _against_plain(f"real-thread-{store.lower()}", what),
            limit=_against_plain(f"real-admitting-{store.lower()}", what),
        )
        for what in ("tenants", "keys")
        for store in ("Redis", "SQLite", "PostgreSQL", "MariaDB")
    ),
    Goal("steps on PostgreSQL, thread, against DBOS", 5, _Against(_REAL, "real-dbos", "real steps")),
    Goal("chains on Redis, thread, against Celery", 10, _Against("real-thread-redis", "real-celery", "real chain")),
    *(
        Goal(
            f"single push on {store} against the fastest peer",
            1,
            _AgainstBest(f"callboard-{store.lower()}-thread", store.lower(), "single push"),
        )
        for store in ("SQLite", "PostgreSQL")
    ),
    *(
        Goal(
            f"single push with a key on {store} against the fastest peer's without",
            1,
            _AgainstBest(f"real-thread-{store.lower()}", store.lower(), "single push", our_measure="real push keys"),
        )
        for store in ("Redis", "SQLite", "PostgreSQL")
    ),
    Goal("a push on PostgreSQL against DBOS", 1.5, _Against(_REAL, "real-dbos", "real push plain")),
    Goal("a push with a key on PostgreSQL against DBOS", 1.5, _Against(_REAL, "real-dbos", "real push keys")),
    *(
        Goal(
            f"time of a `{what}` on PostgreSQL, thread, against DBOS",
            1,
            _Against(_REAL, "real-dbos", measure),
            less=True,
        )
        for what, measure in (("send", "real receive"), ("job.run", "real run"))
    ),
    *(goal for key in _KEYS for goal in _count(f"a job with a {key}, idle,", f"arrival {key}", trips=8, commits=4)),
    *(
        Goal(
            f"time to start with a {key}, at 2 ms, against a plain job's",
            1.5,
            _Against(_REMOTE, _REMOTE, f"arrival {key} ms", "arrival plain ms"),
            less=True,
        )
        for key in _KEYS
    ),
    *_count("a backlog under a limit of one", "backlog one key", trips=4, commits=2),
    *_count("a job with one child", "arrival child", commits=6),
    *(
        Goal(
            f"a backlog with {what} on PostgreSQL, process, against plain jobs",
            0.5,
            _Against(_LOAD, _LOAD, f"backlog {what} rate", "backlog plain rate"),
        )
        for what in ("keys", "tenants")
    ),
    Goal("steps on PostgreSQL, process, against DBOS", 8, _Against(_LOAD, "load-dbos", "backlog steps rate")),
    *(
        Goal(f"200 slots at 2 ms: {what}", goal, _Own("fleet-postgresql", f"fleet {what} busy"), unit="busy")
        for what, goal in (("steps", 0.85), ("agent", 0.7))
    ),
    *(
        Goal(
            f"messages into one inbox, {load.title}, against DBOS", 1, _Against(_LOAD, "load-dbos", f"{load.name} rate")
        )
        for load in INBOXES[:2]
    ),
    *(
        Goal(
            f"time from a post to its reply, {load.title}, against DBOS",
            1,
            _Against(_LOAD, "load-dbos", f"{load.name} ms"),
            less=True,
        )
        for load in REPLIES
    ),
    *(
        Goal(
            f"calls of `{load}`, {MANY} callers, against Restate",
            goal,
            _Against(_CALLS, "calls-restate", metric(load, MANY, "rate")),
        )
        for load, goal in (("plain", 1.5), ("steps", 1), ("entity", 0.8), ("hot", 1), ("child", 0.5), ("fanout", 0.75))
    ),
    *_count(f"a call of `plain`, {MANY} callers,", f"call plain {MANY}", _CALLS, statements=5, commits=0.5),
    *_count("a call of `child`, one caller,", "call child 1", _CALLS, statements=70, commits=7),
    *_count(f"{GATHER.children:,} gathered children", f"call gather {GATHER.children}", _CALLS, commits=60),
)


def table(results: Results) -> str:
    """Return the measured goals as a Markdown table, which a run prints at its end."""
    measured = [row for row in rows(results) if "not measured" not in row]
    return markdown_table(["what", "goal", "reached", "", "bare limit", "with fsync each second"], measured)


def deciding(results: Results) -> frozenset[str]:
    """The contenders whose further values can change whether a goal is met."""
    return frozenset(
        name
        for goal in GOALS
        for find in (goal.find, goal.limit)
        if isinstance(find, _Against | _AgainstBest | _Own)
        for name in find.deciding(results)
    )


def rows(results: Results) -> list[list[str]]:
    """The table's lines."""
    return [
        [
            goal.what,
            _bound(goal),
            _format(goal, found := goal.find(results)),
            goal.verdict(found),
            *(_format(goal, find(results)) if find else "" for find in (goal.limit, goal.easy)),
        ]
        for goal in GOALS
    ]


def _bound(goal: Goal) -> str:
    return f"{'at most ' if goal.less else ''}{goal.goal:,g} {goal.unit}"


def _format(goal: Goal, reached: Reached) -> str:
    if reached is None:
        return "-"
    value, against = reached
    digits = 0 if value >= 1_000 else 1 if value >= 10 else 2  # noqa: PLR2004 - three digits are read easily
    return f"{value:,.{digits}f} {goal.unit}" + (f" ({against})" if against else "")
