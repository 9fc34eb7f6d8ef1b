"""Limits on request bodies, on the request rate and on open requests. All count per process."""

from __future__ import annotations

import asyncio
import time
from codecs import BOM_UTF8
from collections import Counter
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from callboard.api.problems import Refusal
from callboard.core.grants import Link

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from starlette.requests import Request

    from callboard.core.grants import Grant

BODY_MAX_BYTES: Final = 1 << 20
BODY_TIMEOUT_S: Final = 30.0
WAIT_MAX_S: Final = 60
RATE_PER_S: Final = 1_000
LINK_RATE_PER_S: Final = 50
STREAMS_MAX: Final = 1_000
LINK_STREAMS_MAX: Final = 20
TENANT_STREAMS_MAX: Final = 100


async def read_body(request: Request) -> bytes:
    """Return the request's body, without a byte order mark. Raises Refusal."""
    declared, body = request.headers.get("content-length", ""), bytearray()
    _check_size(float(declared) if declared.isdecimal() else 0)
    try:
        async with asyncio.timeout(BODY_TIMEOUT_S):
            async for part in request.stream():
                body += part
                _check_size(len(body))
    except TimeoutError:
        raise Refusal(
            408,
            "RequestTimeout",
            f"the body did not arrive within {BODY_TIMEOUT_S:g} seconds: send it again",
            {"Connection": "close"},
        ) from None
    return bytes(body).removeprefix(BOM_UTF8)


def _check_size(size_bytes: float) -> None:
    if size_bytes > BODY_MAX_BYTES:
        raise Refusal(
            413,
            "PayloadTooLarge",
            f"the body exceeds {BODY_MAX_BYTES:,} bytes: store the data elsewhere and pass a reference",
        )


def _holder(grant: Grant) -> object:
    return grant if isinstance(grant, Link) else (grant.name, grant.tenant)


class Quotas:
    """Counters of each token name and link. Use them from the event loop only.

    Attributes:
        open: Streams and waiting requests now.
    """

    def __init__(self, rate_per_s: int, streams_max: int, clock: Callable[[], float] = time.monotonic) -> None:
        self._rate_per_s, self._streams_max, self._clock = rate_per_s, streams_max, clock
        self._second = 0
        self._requests = Counter[object]()
        self._streams = Counter[object]()
        self.open = 0

    def count_request(self, grant: Grant) -> None:
        """Count a request in the current second. Raises Refusal over the limit."""
        if (second := int(self._clock())) != self._second:
            self._second = second
            self._requests.clear()
        most = min(self._rate_per_s, LINK_RATE_PER_S) if isinstance(grant, Link) else self._rate_per_s
        self._requests[_holder(grant)] += 1
        if self._requests[_holder(grant)] > most:
            raise Refusal(429, "RateLimited", f"{grant.by} may make {most:,} requests a second: try again later")

    @contextmanager
    def stream(self, grant: Grant) -> Generator[None]:
        """Count a stream or a waiting request while it is open. Raises Refusal over a limit."""
        holder = _holder(grant)
        if self.open >= self._streams_max:
            raise Refusal(
                503,
                "TooManyStreams",
                f"this server has its {self._streams_max:,} streams and waiting requests open: try again later",
            )
        most = LINK_STREAMS_MAX if isinstance(grant, Link) else grant.tenant and TENANT_STREAMS_MAX
        if most and self._streams[holder] >= most:
            raise Refusal(
                429, "TooManyStreams", f"{grant.by} may have {most} streams and waiting requests open: close one"
            )
        self.open += 1
        self._streams[holder] += 1
        try:
            yield
        finally:
            self.open -= 1
            self._streams[holder] -= 1
            if not self._streams[holder]:
                del self._streams[holder]
