"""The setting `executor`: a default for the node, such as `thread`, and one for a queue's pool, as `api=asyncio`."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from callboard.core.checks import did_you_mean, name_of
from callboard.core.errors import InvalidArgument, UnknownOption
from callboard.core.text.typed import bare

if TYPE_CHECKING:
    from callboard.core.config import PoolConfig

EXECUTORS: Final = ("process", "thread", "asyncio")
_EQUALS: Final = re.compile(r"\s*=\s*")


def parse_executors(given: Any, what: str) -> tuple[str, ...]:
    """Return the entries `EXECUTOR` and `QUEUE=EXECUTOR` of a text, a list of texts, or a table by queue.

    Raises:
        UsageError: An entry has another form, or names no executor.
    """
    texts: Any = [given]
    if issubclass(given.__class__, Mapping):
        texts = [f"{queue}={executor}" for queue, executor in given.items()]
    elif issubclass(given.__class__, list | tuple):
        texts = given
    entries: list[str] = []
    for text in texts:
        words = _EQUALS.sub("=", bare(str(text))).replace(",", " ").split()
        for word in words or [""]:
            queue, equals, executor = word.rpartition("=")
            if equals:
                name_of(queue, f"the queue in {what}")
            if executor.lower() not in EXECUTORS:
                raise UnknownOption(
                    f"{what} can't be {word!r}{did_you_mean(executor.lower(), EXECUTORS)}; "
                    f"use {', '.join(EXECUTORS)}, or QUEUE=EXECUTOR for one pool"
                )
            entries.append(f"{queue}{equals}{executor.lower()}")
    return tuple(entries)


def split_executors(entries: Sequence[str]) -> tuple[str | None, dict[str, str]]:
    """Return the default executor of parsed entries, and those by queue. Of repeated entries the last counts."""
    by_queue: dict[str, str] = {}
    for entry in entries:
        queue, _, executor = entry.rpartition("=")
        by_queue[queue] = executor
    return by_queue.pop("", None), by_queue


def executor_of(pool: PoolConfig, by_queue: Mapping[str, str], default: str) -> str:
    """Return a pool's executor, which any of its queues may name. Raises InvalidArgument if they disagree."""
    named = {share.queue: by_queue[share.queue] for share in pool.queues if share.queue in by_queue}
    if len(set(named.values())) > 1:
        entries = " and ".join(f"{queue}={executor}" for queue, executor in named.items())
        raise InvalidArgument(f"{entries} name different executors for one pool: give each queue a pool of its own")
    return next(iter(named.values()), default)


def unused_executors(by_queue: Mapping[str, str], pools: Sequence[PoolConfig]) -> list[str]:
    """Describe each entry whose queue is in none of the pools."""
    served = [share.queue for pool in pools for share in pool.queues]
    return [
        f"{queue}={executor} names a queue that this node does not serve{did_you_mean(queue, served)}"
        for queue, executor in by_queue.items()
        if queue not in served
    ]
