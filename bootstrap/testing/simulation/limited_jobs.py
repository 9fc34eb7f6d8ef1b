"""Simulated jobs with limit keys and tenants."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.records import KeyLimit, NewJob
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec

if TYPE_CHECKING:
    import random
    from collections.abc import Iterator

ORDERED: Final = {
    "two": KeyLimit(running=2),
    "each:*": KeyLimit(running=2),
    "rate": KeyLimit(rate=3, per_s=2.0),
    "both": KeyLimit(running=2, rate=12, per_s=4.0),
    "five": KeyLimit(running=5),
}
"""The limits set by an operator. Any other key has a concurrency limit of one."""
MOST: Final = {"one": 1, "two": 2, "each:a": 2, "each:b": 2, "besieged": 1, "both": 2, "five": 5}
"""The resulting concurrency limit of each key."""
KEYS: Final = (("one",), ("two",), ("one", "two"), ("each:a",), ("each:b", "one"), ("rate",), ("rate", "two"))
SIEGE: Final = "siege"
"""The name of jobs that run until all others have ended, unless a node dies under them."""
THROTTLED: Final = "throttled"
"""The name of jobs that sometimes throttle their keys."""
BRIEF: Final = "brief"
"""The name of jobs that take some tens of milliseconds."""
FLOOD: Final = 50
"""Jobs that one tenant pushes at once."""
_BURST_KEYS: Final = (("two",), ("two",), ("each:a",), ("both",), ("both",), ("five",), ("five", "two"))
_BURST_COSTS: Final = (2, 2, 1, 2, 1, 1, 2, 2, 1, 2, 3, 3)
_KINDS: Final = ("ok",) * 8 + ("flaky", "flaky", "long", "once", "bad", THROTTLED)


def random_key_spec(rng: random.Random, queue: str) -> bytes:
    """Return a random encoded key specification."""
    return pack_key_spec(KeySpec(queue, rng.choice(KEYS), None, rng.choice((0, 0, 5))))


def batches(rng: random.Random) -> Iterator[list[NewJob]]:
    """Yield the jobs of each push."""
    if rng.random() < 0.3:  # these must block only the jobs with the same key
        yield [_job(f"siege{number}", SIEGE, "a", KeySpec("a", ("besieged",), None, 5)) for number in range(4)]
    for number in range(rng.choice((0, 20, 40))):
        queue = rng.choice("aab")
        spec = KeySpec(queue, rng.choice(KEYS), rng.choice((None, None, Tenant("big"))), rng.choice((0, 0, 5)))
        if number % 4 == 3:  # some cost more than their key's limit
            spec = spec._replace(costs=((spec.keys[number // 4 % len(spec.keys)], 4 if number % 5 == 0 else 2),))
        yield [_job(f"k{number}", rng.choice(_KINDS), queue, spec, rng.choice((0.0, 0.0, 0.0, 1.5)))]
    if rng.random() < 0.3:
        yield [_job(f"big{number}", "ok", "b", KeySpec("b", (), Tenant("big"))) for number in range(FLOOD)]
        for number in range(3):
            yield [_job(f"small{number}", "ok", "b", KeySpec("b", (), Tenant("small", rng.choice((1.0, 3.0)))))]


def bursts(rng: random.Random) -> Iterator[list[NewJob]]:
    """Yield bursts of jobs with the same keys, in place of `batches`, to trigger prefetching.

    Some are not eligible for it.
    """
    for burst in range(4):
        jobs: list[NewJob] = []
        usual_keys, queues = rng.choice(_BURST_KEYS), rng.choice(("a", "a", "ab"))
        for number in range(rng.choice((15, 30))):
            kind = rng.choice(_KINDS) if rng.random() < 0.2 else BRIEF
            keys = tuple(sorted(("one", *usual_keys))) if rng.random() < 0.05 else usual_keys
            spec = KeySpec(rng.choice(queues), keys, rng.choice((None,) * 7 + (Tenant("big"),)), 0, kind != "once")
            if usual_keys == ("five",):
                spec = spec._replace(costs=(("five", _BURST_COSTS[number % len(_BURST_COSTS)]),))
            elif number == 25:
                spec = spec._replace(costs=((usual_keys[0], 2),))
            jobs.append(_job(f"b{burst}-{number}", kind, spec.queue, spec))
        yield jobs


def _job(job_id: str, kind: str, queue: str, spec: KeySpec, delay_s: float = 0.0) -> NewJob:
    return NewJob(job_id, kind, queue, b"", delay_s=delay_s, at_most_once=kind == "once", gate=pack_key_spec(spec))
