"""One poll for all of a program's waits for results.

A notification costs a write that marks the job as awaited, a subscription and a read, all for one job. So while many
waits begin and end, they are polled together instead. After an error, each wait reads for itself and gets its own.
"""

from __future__ import annotations

import math
import time
from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from callboard.backends.handoff import OnDemandThread, PerStore, Waiter, wake_all
from callboard.core.lifecycle import LIVE
from callboard.core.storage.shared_calls import BUSY_S, BUSY_WAITS, POLL_MIN_S, QUIET_S, poll_pause_s

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

RECORDS_MAX: Final = 100
"""The jobs in one read: each may carry a megabyte."""
_STATES_MAX: Final = 1_000


@dataclass(slots=True, eq=False, repr=False)
class Wait:
    """One caller's wait for the end of a job.

    Attributes:
        from_s: The time from which it joins a poll.
        due_s: The time at which it needs one.
        record: The job, once a poll has found it ended.
        now_ms: The store's time after that, if the record has no result: it tells None from an expired one.
    """

    store: JobStore
    job_id: str
    begun_s: float = field(default_factory=time.monotonic)
    from_s: float = 0.0
    due_s: float = 0.0
    record: JobRecord | None = None
    now_ms: int | None = None


class SharedPolls:
    """The waits of one process on one store. There is no lock: each step is one atomic operation on a collection."""

    def __init__(self) -> None:
        """Start no thread until several waits meet."""
        self._begun_s: dict[int, float] = {}  # by the wait's id, so that nothing here keeps the store alive
        self._latest: deque[tuple[int, float]] = deque(maxlen=BUSY_WAITS)
        self._polled: dict[Wait, Waiter] = {}
        self._subscribed: dict[Wait, Callable[[], None]] = {}
        self._busy_until_s = self._ended_s = self._polled_s = -math.inf
        self._check_s = self._interval_s = math.inf
        self._thread = OnDemandThread("callboard-results", self._work)

    def begin(self, wait: Wait) -> bool:
        """Count a wait until `end`, and return whether it should begin with `poll`."""
        if getattr(wait.store, "is_stand_in", False):  # its answer depends on the thread that asks
            return False
        now_s = wait.begun_s
        if len(self._begun_s) >= BUSY_WAITS and all(
            self._begun_s.get(key) == begun_s > now_s - BUSY_S for key, begun_s in self._latest.copy()
        ):
            self._busy_until_s = now_s + BUSY_S
        self._begun_s[id(wait)] = now_s
        self._latest.append((id(wait), now_s))
        return now_s < self._busy_until_s

    def poll(self, wait: Wait, waiter: Waiter) -> bool:
        """Wake the waiter when the wait has its record, or should subscribe. Return False if no thread can run."""
        self._polled[wait] = waiter
        return self._thread.wake()

    def stop_polling(self, wait: Wait) -> None:
        """Undo `poll`."""
        self._polled.pop(wait, None)

    def back_up(self, wait: Wait, notify: Callable[[], None], interval_s: float) -> bool:
        """Call `notify` once if a subscribed wait may have missed its notification. Return False if few others wait."""
        if len(self._begun_s) <= BUSY_WAITS:
            return False
        self._interval_s = interval_s
        self._subscribed[wait] = notify
        return self._thread.wake()

    def end(self, wait: Wait) -> None:
        """Forget a wait."""
        self._begun_s.pop(id(wait), None)
        self._polled.pop(wait, None)
        self._subscribed.pop(wait, None)

    def _work(self) -> float | None:
        if (left_s := self._polled_s + POLL_MIN_S - time.monotonic()) > 0:
            time.sleep(left_s)  # new waits gather meanwhile, without waking this thread
        now_s = self._polled_s = time.monotonic()
        due = [wait for wait in self._polled.copy() if wait.from_s <= now_s]
        checked: list[Wait] = []
        if now_s >= self._check_s:
            self._check_s, checked = math.inf, list(self._subscribed.copy())
        try:
            self._poll(due, now_s)
            checked = _not_live(checked)
        except Exception:  # noqa: BLE001 - each wait then reads for itself, and raises its own error
            self._release(due)
        for wait in checked:
            if (notify := self._subscribed.pop(wait, None)) is not None:
                notify()
        if self._subscribed:
            self._check_s = min(self._check_s, time.monotonic() + self._interval_s)
        next_s = min([self._check_s, *(wait.due_s for wait in self._polled.copy())])
        return next_s - time.monotonic() if self._polled or self._subscribed else None

    def _poll(self, waits: Sequence[Wait], now_s: float) -> None:
        ended = _not_live(waits)
        for start in range(0, len(ended), RECORDS_MAX):
            _read_records(part := ended[start : start + RECORDS_MAX])
            self._ended_s = time.monotonic()
            if len(ended) >= BUSY_WAITS:  # their callers are likely to come back
                self._busy_until_s = self._ended_s + BUSY_S
            self._release(part)
        for wait in waits:
            pause_s = poll_pause_s(now_s - wait.begun_s)
            wait.from_s, wait.due_s = now_s + pause_s / 2, now_s + pause_s
        if now_s - self._ended_s > QUIET_S:
            self._release([wait for wait in waits if now_s - wait.begun_s > QUIET_S])

    def _release(self, waits: Sequence[Wait]) -> None:
        wake_all(waiter for wait in waits if (waiter := self._polled.pop(wait, None)) is not None)


def _not_live(waits: Sequence[Wait]) -> list[Wait]:
    """Return the waits whose jobs have ended or are unknown."""
    ids = list({wait.job_id for wait in waits})
    live = {
        job_id
        for start in range(0, len(ids), _STATES_MAX)
        for job_id, state in waits[0].store.job_states(ids[start : start + _STATES_MAX]).items()
        if state in LIVE
    }
    return [wait for wait in waits if wait.job_id not in live]


def _read_records(waits: Sequence[Wait]) -> None:
    store = waits[0].store
    ended = {one.id: one for one in store.records(list({wait.job_id for wait in waits})) if one.state not in LIVE}
    now_ms = store.store_now_ms() if any(one.result is None for one in ended.values()) else None
    for wait in waits:
        wait.now_ms, wait.record = now_ms, ended.get(wait.job_id)


polls_of: Final = PerStore(lambda _: SharedPolls())
