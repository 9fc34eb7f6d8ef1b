"""A pack's options: what a store keeps of its jobs as one value, for no statement has to understand it."""

from __future__ import annotations

import math
from dataclasses import fields
from functools import lru_cache
from operator import attrgetter
from typing import Any, Final, NamedTuple

import msgpack

from callboard.core.records import RESULT_TTL_S, Backoff, NewJob, UniqueUntil

OPTIONS_MAX_BYTES: Final = 4_096
SHARED: Final = tuple(field.name for field in fields(NewJob) if field.name not in {"id", "body", "unique"})
"""The fields that jobs must have in common to be stored alike: all but each one's own."""
shared_of: Final = attrgetter(*SHARED)


class PackOptions(NamedTuple):
    """Stored as a list of msgpack in this order, which Lua can read too. A later version may add to its end.

    Attributes:
        sealed_name: the name that its arguments are bound to, where that is not the job's: stores of earlier formats
            had a `~` in front of some.
    """

    max_attempts: int | None = None
    timeout_s: float | None = None
    backoff: Backoff | None = None
    has_failed_hook: bool = False
    at_most_once: bool = False
    result_ttl_ms: int = round(RESULT_TTL_S * 1000)
    unique_until: UniqueUntil = UniqueUntil.DONE
    sealed_name: str = ""


def options_of(job: NewJob) -> PackOptions:
    """Those of a new job."""
    return PackOptions(job.max_attempts, job.timeout_s, job.backoff, job.has_failed_hook, job.at_most_once,
                       round(job.result_ttl_s * 1000), job.unique_until)


@lru_cache(maxsize=1024)
def pack_options(options: PackOptions) -> bytes:
    """As they are stored."""
    return msgpack.packb(options, use_bin_type=False)


@lru_cache(maxsize=1024)
def unpack_options(data: bytes) -> PackOptions | None:
    """What is stored; None where it is none of ours. Such a job must not run: it may be one that runs at most once."""
    if len(data) > OPTIONS_MAX_BYTES:
        return None
    try:
        found: Any = msgpack.unpackb(data)
    except (ValueError, TypeError):
        return None
    match found:
        case [int() | None as attempts, float() | int() | None as timeout_s, backoff, bool() as hook, bool() as once,
              int() as ttl_ms, 0 | 1 | 2 as until, str() as name, *_]:
            return PackOptions(attempts, None if timeout_s is None else float(timeout_s), _backoff(backoff), hook, once,
                               ttl_ms, UniqueUntil(until), name)
        case _:
            return None


def _backoff(found: Any) -> Backoff | None:
    """None, so that the queue's setting holds, where the numbers are none of ours."""
    match found:
        case [float() | int() as base_s, float() | int() as factor, float() | int() as cap_s,
              float() | int() as jitter, *_]:
            numbers = float(base_s), float(factor), float(cap_s), float(jitter)
            return Backoff(*numbers) if all(0 <= one < math.inf for one in numbers) and jitter <= 1 else None
        case _:
            return None
