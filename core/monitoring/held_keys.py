"""The number of serial keys that failed jobs hold, and the words for them."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.kv.kinds import HELD_KEY
from callboard.core.kv.values import InList
from callboard.core.monitoring.overview import Total
from callboard.core.records import JobState
from callboard.core.storage.job_states import IDS_MAX, states_of
from callboard.core.text.printable import printable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore

ASK_HELD_KEYS: Final = InList(HELD_KEY, limit=IDS_MAX)


class HeldKeys(NamedTuple):
    """The held keys of a store.

    Attributes:
        oldest: The key that has been held for the longest time.
        holder: The job that holds that one.
    """

    keys: Total = Total()
    oldest: str = ""
    holder: str = ""

    def describe(self) -> str:
        """Return the number, the oldest and the remedy."""
        first = f"serial key {printable(self.oldest)} is held by the failed job {printable(self.holder)}"
        number = "" if self.keys == Total(1) else f"{self.keys} serial keys are held, and the oldest is this: "
        return f"{number}{first}, so its later jobs wait: {describe_release(self.holder)}"


def describe_release(job_id: str) -> str:
    """Return the commands that end a job's hold."""
    quoted = shlex.quote(printable(job_id))
    return f"`callboard failed retry {quoted}` runs it again first, and `callboard cancel {quoted}` goes on without it"


def count_held_keys(store: JobStore, entries: Sequence[KvEntry]) -> HeldKeys:
    """Count from the answer to ASK_HELD_KEYS. If that is empty, the store is not called."""
    states = states_of(store, [entry.id for entry in entries])
    if not (held := [entry for entry in entries if states.get(entry.id) is JobState.FAILED]):
        return HeldKeys()
    keys = Total(len(held), len(entries) == ASK_HELD_KEYS.limit)
    return HeldKeys(keys, held[0].data.decode(errors="replace"), held[0].id)
