"""The time that a large request gets, on top of the usual timeouts, to cross a slow link."""

from __future__ import annotations

from typing import Final

BYTES_MIN_PER_S: Final = 100_000
"""The slowest link that is waited for: 1 Mbit/s, less the protocols' overhead."""
BUFFERED_MAX_BYTES: Final = 8 << 20
"""The most that socket buffers and proxies are taken to hold. The sender can't see the progress of that part."""


def transfer_s(size_bytes: int) -> int:
    """Return the whole seconds that a request may take to reach the server: 0 for all but large ones."""
    return size_bytes // BYTES_MIN_PER_S


def stall_s(size_bytes: int) -> int:
    """Return the whole seconds for which a request may travel without any progress that its sender sees."""
    return transfer_s(min(size_bytes, BUFFERED_MAX_BYTES))
