"""The push of a lone job that has no key and no delay, as most have: what all such pushes say is packed once."""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from callboard.core.leading.standing import BODY_MAX_BYTES
from callboard.core.records import JobState
from callboard.core.storing.ids import MEMBER

from .client import pack
from .part import keys_of, pack_arguments
from .rows import flags_of, pack_end, pack_header

if TYPE_CHECKING:
    from callboard.core.records import Backoff, NewJob

_BEGIN: Final = struct.Struct("<BB59xBHBB")
"""A new row up to its times: version, state, step, flags, losses and doubts; the rest is 0."""
_MORE: Final = b"", b"", b"", b""
"""Stands for what differs between jobs."""
_MORE_BYTES: Final = len(b"$0\r\n\r\n") * len(_MORE)


def is_lone(job: NewJob) -> bool:
    """Whether lone.lua can write it; all others are for push.lua."""
    return (job.unique is None and job.delay_s == 0 and job.expires_s is None and job.gate is None
            and len(job.body) <= BODY_MAX_BYTES and MEMBER not in job.id)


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
    job_id = job.id.encode()
    start, header = _same(sha, key, store, len(job_id), job.queue, job.priority, flags_of(job), job.result_ttl_s,
                          job.name, job.max_attempts, job.timeout_s, job.backoff)
    seen_, now = b"%d" % seen, b"%d" % now_ms
    return b"%b$%d\r\n%b\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n$%d\r\n%b%b\r\n" % (
        start, len(seen_), seen_, len(now), now, len(job_id), job_id, len(header) + len(job.body), header, job.body)


@lru_cache(maxsize=4096)
def _same(  # noqa: PLR0913, PLR0917 - by name they take longer to find
    sha: str, key: bytes, store: tuple[object, ...], id_bytes: int, queue: str, priority: int, flags: int,
    result_ttl_s: float, name: str, max_attempts: int | None, timeout_s: float | None, backoff: Backoff | None,
) -> tuple[bytes, bytes]:
    """The command up to what differs between jobs, and what each job's bytes begin with."""
    begin = _BEGIN.pack(1, JobState.READY, 0, flags, 0, 0)
    end = pack_end(result_ttl_s, priority, queue) + struct.pack("<H", id_bytes)
    same = pack(b"EVALSHA", sha.encode(), *keys_of(key), pack_arguments(*store, queue, priority, begin, end), *_MORE)
    return same[:-_MORE_BYTES], pack_header(name, max_attempts, timeout_s, backoff)
