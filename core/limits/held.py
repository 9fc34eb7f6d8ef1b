"""What waits to be let in, by queue: how many jobs, why, and since when."""

from __future__ import annotations

from collections import Counter
from enum import StrEnum
from typing import TYPE_CHECKING, NamedTuple

from callboard.core.limits.census import For
from callboard.core.limits.gates import limit_of
from callboard.core.limits.lines import asked_ms_of, key_of_line
from callboard.core.limits.spent import Spent
from callboard.core.limits.stops import Stops

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from callboard.core.limits.census import Crowd
    from callboard.core.records import KeyRow, KeyStop, Waiter


class Why(StrEnum):
    """What jobs wait for."""

    STOPPED = "stopped"
    """Somebody stopped their key."""
    SHUT = "shut"
    """Their key's numbers are 0: none will ever start."""
    THROTTLED = "throttled"
    """A job of their key was told to come later."""
    LIMIT = "limit"
    """As many run, or began lately, as their key lets."""
    TENANT = "tenant"
    """Their tenant's turn: that is, a slot."""
    QUEUE = "queue"
    """Their queue is paused or closed, or no node serves it."""
    LEADER = "leader"
    """Their time has come, and no leader has looked yet."""
    UNSEEN = "unseen"
    """They stand behind those that were looked at."""


class Held(NamedTuple):
    """Jobs of one queue that wait for the same.

    Attributes:
        key: or the family; empty where they wait for none, or for one of many small ones.
        since_ms: of the one that has waited longest among the first of their lines; None: none of them was seen.
        stop: for STOPPED. Its time may be over, where no leader has ended it.
    """

    queue: str
    why: Why
    key: str
    jobs: int
    since_ms: int | None = None
    stop: KeyStop | None = None

    @property
    def needs_a_person(self) -> bool:
        """Whether they wait for ever unless somebody gives an order for their key."""
        return self.why is Why.SHUT or (self.stop is not None and self.stop.until_ms is None)

    @property
    def waits_for(self) -> str:
        """What follows "they wait for"."""
        key = self.key or "their keys"
        return {
            Why.STOPPED: f"{key}, which is stopped", Why.SHUT: f"{key}, whose limit is 0",
            Why.THROTTLED: f"{key}, which was told to come later", Why.TENANT: "their tenant's turn",
            Why.QUEUE: "their queue", Why.LEADER: "the leader", Why.UNSEEN: "a key, or their tenant's turn",
        }.get(self.why, key)


class Keys:
    """What is known of keys at one time."""

    def __init__(self, rows: Iterable[KeyRow], now_ms: int) -> None:
        """`now_ms`: the store's clock."""
        self.rows = {row.key: row for row in rows}
        self.stops = Stops(self.rows.values())
        self.now_ms = now_ms

    def throttled_until_ms(self, key: str) -> int:
        """Nothing begins under it before that, as a job of it was told; 0: none was."""
        return Spent.unpack(self.rows[key].spent).until_ms if key in self.rows else 0

    def why(self, key: str) -> Why:
        """Why jobs wait for a key."""
        limit = limit_of(self.rows, key)
        if self.stops.last(key) is not None:
            return Why.STOPPED
        if 0 in {limit.running, limit.rate}:
            return Why.SHUT
        return Why.THROTTLED if self.now_ms < self.throttled_until_ms(key) else Why.LIMIT


class _Part(NamedTuple):
    """What `Held` has in common; `why` is None for those whose time has not come."""

    queue: str
    why: Why | None
    key: str
    stop: KeyStop | None


def held_by(crowds: Sequence[Crowd], fronts: Mapping[str, Sequence[Waiter]], keys: Keys,
            totals: Mapping[str, int] | None, began_ms: Mapping[str, int]) -> tuple[Held, ...]:
    """By queue, the most first. The jobs that were not seen are taken to be like the first of their lines.

    Args:
        crowds: all lines.
        fronts: the first jobs of those that the crowds name.
        keys: of these lines.
        totals: how many jobs each queue has in all lines, if that is known.
        began_ms: by id, for jobs whose place does not tell since when they wait.
    """
    jobs: dict[_Part, float] = {}
    since: dict[_Part, int] = {}
    for crowd in crowds:
        for part, one, weight in _seen(crowd, fronts, keys):
            jobs[part] = jobs.get(part, 0.0) + weight
            asked_ms = one.place if crowd.kind is For.TIME else asked_ms_of(one.place) or began_ms.get(one.id)
            if asked_ms:
                since[part] = min(asked_ms, since.get(part, asked_ms))
    whole = {part: round(number) for part, number in jobs.items()}
    if totals is not None:
        hidden = {crowd.kind for crowd in crowds if crowd.jobs > sum(len(fronts[line]) for line, _ in crowd.lines)}
        whole = _fitted(jobs, totals, None if hidden <= {For.TIME} else Why.UNSEEN)
    return tuple(sorted((Held(part.queue, part.why, part.key, number, since.get(part), part.stop)
                         for part, number in whole.items() if part.why is not None and number > 0),
                        key=lambda one: (one.queue, -one.jobs, one.key)))


def _seen(crowd: Crowd, fronts: Mapping[str, Sequence[Waiter]], keys: Keys) -> Iterator[tuple[_Part, Waiter, float]]:
    """Each job that was seen, and for how many it stands."""
    lines = [(line, length) for line, length in crowd.lines if fronts[line]]
    named = sum(length for _, length in lines)
    for line, length in lines:
        front, key = fronts[line], key_of_line(line)
        why = keys.why(key) if key is not None else {For.TENANT: Why.TENANT, For.QUEUE: Why.QUEUE}.get(crowd.kind)
        name, stop = ("", None) if key is None else (crowd.name, keys.stops.last(key))
        due = [one for one in front if one.place <= keys.now_ms] if crowd.kind is For.TIME else front
        # In the line of those that wait for their time, nobody is due behind one who is not.
        weight = crowd.jobs * length / named / len(front)
        for one in due:
            yield _Part(one.queue, why or Why.LEADER, name, stop), one, weight if len(due) == len(front) else 1.0
        for one in front[len(due):]:
            yield _Part(one.queue, None, "", None), one, (length - len(due)) / (len(front) - len(due))


def _fitted(jobs: Mapping[_Part, float], totals: Mapping[str, int], unseen: Why | None) -> dict[_Part, int]:
    """Whole numbers, whose sum for each queue is its total. `unseen`: what a queue waits for of which none was seen."""
    of_queue: dict[str, list[_Part]] = {}
    for part in jobs:
        of_queue.setdefault(part.queue, []).append(part)
    whole: Counter[_Part] = Counter()
    for queue, total in totals.items():
        parts = of_queue.get(queue, [])
        guessed = sum(jobs[part] for part in parts)
        shares = {part: int(jobs[part] * total / guessed + 1e-6) for part in parts}
        whole.update(shares)
        whole[max(parts, key=jobs.__getitem__, default=_Part(queue, unseen, "", None))] += total - sum(shares.values())
    return whole
