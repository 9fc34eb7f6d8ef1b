"""The push of a lone job that has no key and no delay, as most have: what all such pushes say is packed once."""

from __future__ import annotations

from functools import lru_cache
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from callboard.core.leading.standing import BODY_MAX_BYTES
from callboard.core.storing.ids import MEMBER
from callboard.core.storing.options import PackOptions, pack_options
from callboard.core.storing.placing import ready_at_once

from .client import pack
from .part import keys_of, pack_arguments

if TYPE_CHECKING:
    from callboard.core.records import NewJob

_ALIKE: Final = attrgetter("queue", "priority", "name", "max_attempts", "timeout_s", "backoff", "has_failed_hook",
                           "at_most_once", "result_ttl_s", "unique_until")
_MORE: Final = b"", b"", b"", b""
"""Stands for what differs between jobs."""
_MORE_BYTES: Final = len(b"$0\r\n\r\n") * len(_MORE)


def is_lone(job: NewJob) -> bool:
    """Whether lone.lua can write it; all others are for push.lua."""
    return (job.unique is None and job.expires_s is None and len(job.body) <= BODY_MAX_BYTES and MEMBER not in job.id
            and ready_at_once(job))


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
    start, job_id, seen_, now = _same(sha, key, store, _ALIKE(job)), job.id.encode(), b"%d" % seen, b"%d" % now_ms
    return b"%b$%d\r\n%b\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n" % (
        start, len(seen_), seen_, len(now), now, len(job_id), job_id, len(job.body), job.body)


@lru_cache(maxsize=4096)
def _same(sha: str, key: bytes, store: tuple[object, ...], alike: tuple[Any, ...]) -> bytes:
    """The command up to what differs between jobs."""
    queue, priority, name, max_attempts, timeout_s, backoff, hook, once, result_ttl_s, until = alike
    options = PackOptions(max_attempts, timeout_s, backoff, hook, once, round(result_ttl_s * 1000), until)
    arguments = pack_arguments(*store, queue, priority, name, pack_options(options), options.result_ttl_ms)
    return pack(b"EVALSHA", sha.encode(), *keys_of(key), arguments, *_MORE)[:-_MORE_BYTES]
