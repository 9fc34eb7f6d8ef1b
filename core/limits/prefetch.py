"""Successors: jobs that are let in before their key has room, and wait for it on a node.

From a job's end through the leader to the next one's start lie nine calls of the store. A successor saves them all: it
takes the key over on its node (`handover.py`). That pays only where jobs are brief, and only there is its wait short.
So a key gets one successor more for each job that was brief, up to its number, and loses half for one that was not.
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final

from callboard.core.limits.wait_lists import about_of

if TYPE_CHECKING:
    from collections.abc import Collection

BRIEF_MS: Final = 1_000
"""From when a job is let in until its end is heard, with its wait as a successor."""
SUCCESSORS_MAX: Final = 1_000
"""Of all keys: the leader reads their notes in each round."""


@lru_cache(maxsize=4096)
def key_to_hand_over(gate: bytes) -> str | None:
    """The key that a job may take over, and hand on; None: it has none or several, or must not be put off."""
    about = about_of(gate)
    return about.keys[0] if about.may_wait and len(about.keys) == 1 else None


class KeyPrefetch:
    """Of one leader. Who is one, the store knows too; how many a key should have, a new leader finds out again."""

    def __init__(self) -> None:
        """No key has any."""
        self._keys: dict[str, str] = {}  # by job
        self._of_key: dict[str, dict[str, None]] = {}  # in the order in which they were let in
        self._wanted: dict[str, int] = {}
        self._since_ms: dict[str, int] = {}

    @property
    def ids(self) -> Collection[str]:
        """Of all keys."""
        return self._keys.keys()

    @property
    def keys(self) -> Collection[str]:
        """Those that have some."""
        return self._of_key.keys()

    def of(self, key: str) -> Collection[str]:
        """A key's, the oldest first."""
        return self._of_key.get(key, {}).keys()

    def add(self, job_id: str, key: str) -> None:
        """A job is one."""
        self._keys[job_id] = key
        self._of_key.setdefault(key, {})[job_id] = None

    def remove(self, job_id: str) -> str | None:
        """A job is none any more; the key that it waited for, if it was one."""
        key = self._keys.pop(job_id, None)
        if key is not None:
            del self._of_key[key][job_id]
            if not self._of_key[key]:
                del self._of_key[key]
        return key

    def wanted(self, key: str) -> int:
        """How many a key should have."""
        return self._wanted.get(key, 0)

    def room(self, key: str) -> int:
        """How many more it may get."""
        return min(self.wanted(key) - len(self.of(key)), SUCCESSORS_MAX - len(self._keys))

    def let_in(self, job_id: str, now_ms: int) -> None:
        """A job that may hand its key over was let in, as a successor or not."""
        self._since_ms[job_id] = now_ms

    def ended(self, job_id: str, key: str, most: int, now_ms: int) -> None:
        """A job's run is over; if it was brief, its key may have one successor more, up to `most`."""
        if job_id not in self._since_ms:
            return
        wanted, brief = self.wanted(key), now_ms - self._since_ms[job_id] < BRIEF_MS
        self.want(key, wanted + (wanted < most) if brief else wanted // 2)

    def left(self, job_id: str) -> None:
        """A job that was let in is so no more."""
        self.remove(job_id)
        self._since_ms.pop(job_id, None)

    def want(self, key: str, jobs: int) -> None:
        """A key should have so many."""
        if jobs:
            self._wanted[key] = jobs
        else:
            self._wanted.pop(key, None)
