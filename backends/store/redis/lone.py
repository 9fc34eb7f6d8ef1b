"""The push of a lone job that has no key and no delay, as most have: what all such pushes say is packed once."""

from __future__ import annotations

from functools import lru_cache
from typing import Any, Final

from callboard.core.leader.direct_dispatch import BODY_MAX_BYTES
from callboard.core.records import NewJob
from callboard.core.storage.ids import MEMBER, split_id
from callboard.core.storage.options import SHARED, options_of, pack_options, shared_of
from callboard.core.storage.placement import ready_at_once

from .client import pack
from .part import keys_of, pack_arguments

_OWN: Final = 3
"""Arguments that differ between jobs: writes seen, id and body. The time may follow."""
_EMPTY_BYTES: Final = len(b"$0\r\n\r\n")


def is_lone(job: NewJob) -> bool:
    """Whether lone.lua can write it; all others are for push.lua."""
    return (job.unique is None and job.expires_s is None and len(job.body) <= BODY_MAX_BYTES and MEMBER not in job.id
            and ready_at_once(job) and split_id(job.id) is None)


def pack_lone(sha: str, key: bytes, store: tuple[object, ...], seen: int, now_ms: int, job: NewJob) -> bytes:
    """The command that pushes it.

    Args:
        sha: of lone.lua.
        key: the store's.
        store: what the script is told of the store; see there.
        seen: writes of the store that were seen.
        now_ms: 0 for the server's clock.
        job: what `is_lone` says yes to.
    """
    start = _same(sha, key, store, shared_of(job), _OWN + 1 if now_ms else _OWN)
    job_id, seen_, body = job.id.encode(), b"%d" % seen, job.body
    packed = b"%b$%d\r\n%b\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n" % (
        start, len(seen_), seen_, len(job_id), job_id, len(body), body)
    return packed + b"$%d\r\n%d\r\n" % (len(str(now_ms)), now_ms) if now_ms else packed


@lru_cache(maxsize=4096)
def _same(sha: str, key: bytes, store: tuple[object, ...], shared: tuple[Any, ...], more: int) -> bytes:
    """The command up to what differs between jobs, which is so many `more` arguments."""
    job = NewJob(id="", body=b"", **dict(zip(SHARED, shared, strict=True)))
    options = options_of(job)
    arguments = pack_arguments(*store, job.queue, job.priority, job.name, pack_options(options), options.result_ttl_ms)
    return pack(b"EVALSHA", sha.encode(), *keys_of(key), arguments, *[b""] * more)[: -_EMPTY_BYTES * more]
