"""Bounded memory for `unpackb` of msgpack before 1.2.4, which applications such as Superset require.

Those versions allocate each array by its claimed length, and leak what they have built when they meet an error.
"""

from __future__ import annotations

from typing import Any, Final

import msgpack
import msgpack.fallback
import msgspec

_REFUSED_MAX_BYTES: Final = 256 << 10
"""The amount of input that the C decoder may fail on. Each byte of it can leak about 70."""
_skip: Final = msgspec.msgpack.Decoder(msgspec.Raw).decode


class GuardedDecoder:
    """msgpack's decoder, behind checks that bound what hostile input allocates and leaks."""

    def __init__(self) -> None:
        self._refused_bytes = 0

    def unpackb(self, data: bytes | memoryview, **options: Any) -> Any:
        """Decode one whole value, with the options and errors of `msgpack.unpackb`."""
        try:
            _skip(data)  # allocates nothing, and proves that each claimed element is there
        except (msgspec.DecodeError, RecursionError) as error:
            raise ValueError(str(error)) from error
        if self._refused_bytes > _REFUSED_MAX_BYTES:
            msgpack.fallback.unpackb(data, **options)  # slow, but fails without a leak
        try:
            return msgpack.unpackb(data, **options)
        except Exception:
            self._refused_bytes += len(data)
            raise
