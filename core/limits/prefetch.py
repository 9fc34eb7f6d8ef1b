"""Prefetching under a key: successors are jobs admitted before their key has capacity, which wait on a node.

Passing a key from one job to the next through the leader takes nine store calls. A successor avoids them by taking the
key over on its node (`handover.py`). That pays off, and the wait is short, only for short jobs. So a key gains one
successor per short job, up to its concurrency limit, and loses half of them after a long job.
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final

from callboard.core.limits.wait_lists import about_of

if TYPE_CHECKING:
    from collections.abc import Collection

BRIEF_MS: Final = 1_000
"""Bound of a short job, from admission until its end is processed, including its wait as a successor."""
SUCCESSORS_MAX: Final = 1_000
"""Maximum successors across all keys. The leader reads their entries in every round."""


@lru_cache(maxsize=4096)
def key_to_hand_over(gate: bytes) -> str | None:
    """Return the key that a job may take over and pass on; None unless it has exactly one and may be deferred."""
    about = about_of(gate)
    return about.keys[0] if about.may_wait and len(about.keys) == 1 else None


class KeyPrefetch:
    """One leader's successors. The store has them too; a new leader relearns each key's target number."""

    def __init__(self) -> None:
        """Start without successors."""
        self._keys: dict[str, str] = {}  # by job
        self._of_key: dict[str, dict[str, None]] = {}  # in order of admission
        self._wanted: dict[str, int] = {}
        self._since_ms: dict[str, int] = {}

    @property
    def ids(self) -> Collection[str]:
        """The successors of all keys."""
        return self._keys.keys()

    @property
    def keys(self) -> Collection[str]:
        """The keys that have successors."""
        return self._of_key.keys()

    def of(self, key: str) -> Collection[str]:
        """Return a key's successors, oldest first."""
        return self._of_key.get(key, {}).keys()

    def add(self, job_id: str, key: str) -> None:
        """Add a successor."""
        self._keys[job_id] = key
        self._of_key.setdefault(key, {})[job_id] = None

    def remove(self, job_id: str) -> str | None:
        """Remove a successor and return its key; None if the job was not a successor."""
        key = self._keys.pop(job_id, None)
        if key is not None:
            del self._of_key[key][job_id]
            if not self._of_key[key]:
                del self._of_key[key]
        return key

    def wanted(self, key: str) -> int:
        """Return a key's target number of successors."""
        return self._wanted.get(key, 0)

    def room(self, key: str) -> int:
        """Return how many more successors a key may get."""
        return min(self.wanted(key) - len(self.of(key)), SUCCESSORS_MAX - len(self._keys))

    def let_in(self, job_id: str, now_ms: int) -> None:
        """Record the admission time of a job whose key is transferable, whether or not it is a successor."""
        self._since_ms[job_id] = now_ms

    def ended(self, job_id: str, key: str, most: int, now_ms: int) -> None:
        """Raise the key's target by one, up to `most`, if the finished run was short; otherwise halve it."""
        if job_id not in self._since_ms:
            return
        wanted, brief = self.wanted(key), now_ms - self._since_ms[job_id] < BRIEF_MS
        self.want(key, wanted + (wanted < most) if brief else wanted // 2)

    def left(self, job_id: str) -> None:
        """Forget a job that is no longer admitted."""
        self.remove(job_id)
        self._since_ms.pop(job_id, None)

    def want(self, key: str, jobs: int) -> None:
        """Set a key's target number of successors."""
        if jobs:
            self._wanted[key] = jobs
        else:
            self._wanted.pop(key, None)
