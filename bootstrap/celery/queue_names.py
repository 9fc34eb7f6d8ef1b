"""Escaping of queue names. Brokers allow any, but callboard's appear in flags and URLs, so they are restricted."""

from __future__ import annotations

import re
from typing import Final

_OTHER: Final = re.compile(r"\A[^A-Za-z0-9_]|[^A-Za-z0-9_.:@/+-]")
_SPELLED: Final = re.compile(r"(?:_\+[0-9A-F]{2})+")


def ours(name: str) -> str:
    """Escape each byte that a queue name can't contain: `High Priority` becomes `High_+20Priority`."""
    return _OTHER.sub(lambda found: "".join(f"_+{byte:02X}" for byte in found[0].encode(errors="replace")), name)


def theirs(name: str) -> str:
    """Unescape a queue name to the project's own."""
    found = _SPELLED.sub(lambda found: bytes.fromhex(found[0].replace("_+", "")).decode(errors="replace"), name)
    return found if ours(found) == name else name
