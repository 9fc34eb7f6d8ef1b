"""A Redis store with data of every kind, and garbage to put into it."""

from __future__ import annotations

from itertools import takewhile
from typing import TYPE_CHECKING
from uuid import uuid4

from rediskit import POOL
from servers import shared

from callboard.backends.store.redis import RedisStoreOptions, open_redis
from callboard.core.records import (
    Assignment,
    Held,
    LeaderWait,
    NodeInfo,
    Outcome,
    OutcomeKind,
    Plan,
    TermClaim,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    import redis

    from callboard.core.records import TakenJob

GARBAGE = [
    b"",
    b"\x00",
    b"\x90",
    b"\x9e" + b"\x01" * 14,
    b"\xdd\xff\xff\xff\xff",
    b"\x91" * 50_000,
    b"x" * 100,
    b"\xc1\xc1",
    bytes(range(256)) * 4,
]
ALWAYS = {"store", "cluster", "queues", "q:q", "sessions", "s:", "s::q"}
"""Keys of a store without jobs; sessions' numbers are left out."""


class Scene:
    """A store with a leader, a node and a clock of its own, and who reads its keys."""

    def __init__(self, admin: redis.Redis) -> None:
        name, self.now_ms = f"keys-{uuid4().hex}", 1_800_000_000_000
        self.admin, self.prefix, self.url = admin, f"{{{name}}}:", f"{shared.url('redis')}?name={name}"
        self.store = open_redis(self.url, RedisStoreOptions(clock_ms=lambda: self.now_ms))
        self.epoch = self.store.begin_term(TermClaim("c", "redis", 1, "boot"))
        self.session = self.store.open_session(NodeInfo("n", "boot"), 5.0, POOL)

    def short(self, key: str) -> str:
        """Without what differs between tests."""
        return key.removeprefix(self.prefix).replace(str(self.session), "")

    def keys(self) -> set[str]:
        """Those that are there for the sake of jobs."""
        return {self.short(key.decode()) for key in self.admin.scan_iter(self.prefix + "*", 1_000)} - ALWAYS

    def commands(self, operation: Callable[[], object]) -> set[tuple[str, str]]:
        """Return the commands that the scripts call, with their keys."""
        with self.admin.monitor() as monitor:
            operation()
            self.admin.echo(self.prefix)
            seen = takewhile(
                lambda one: one != ["ECHO", self.prefix],
                (command["command"].split(" ", 2)[:2] for command in monitor.listen()),
            )
            return {(one[0], self.short(one[-1])) for one in seen if one[-1].startswith(self.prefix)}

    def run(self, count: int = 1) -> tuple[TakenJob, ...]:
        """The next jobs, running."""
        return self.store.assign(
            self.epoch, Plan((Assignment(self.session, "q", "q", count),), wait=LeaderWait.END), self.session
        ).taken

    def end(self, taken: TakenJob, kind: OutcomeKind = OutcomeKind.COMPLETED, **more: object) -> None:
        """Finish one."""
        assert self.store.finish(self.session, [Outcome(Held(*taken[:3]), kind, **more)]).applied == 1
