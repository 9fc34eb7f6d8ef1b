"""`rate_limit` as the limit of a key: one for each task and rate, on all nodes together."""

from __future__ import annotations

import math
import time
import weakref
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.backends.durable.step_history import store_of_jobs
from callboard.backends.executors.runs.django_db import configured_database
from callboard.connections import default_queue
from callboard.core.celery_broker.names import digest
from callboard.core.checks import DELAY_MAX_S
from callboard.core.errors import InvalidArgument, StoreUnavailable
from callboard.core.job import Job
from callboard.core.limits.declared import RATE_MAX, limit_of_rate
from callboard.core.limits.stored_declared import declare_task_limits
from callboard.core.storage.key_spec import KEY_MAX

if TYPE_CHECKING:
    from callboard.core.context import JobContext
    from callboard.core.ports import JobStore
    from callboard.core.records import KeyLimit

_UNITS_S: Final = {"s": 1, "m": 60, "h": 3_600}
_RECHECK_S: Final = 60.0
_checked_s: Final[weakref.WeakKeyDictionary[JobStore, dict[str, float]]] = weakref.WeakKeyDictionary()


class RateKey(NamedTuple):
    """The key and limit of a rate-limited task."""

    name: str
    limit: KeyLimit
    task: str


class Turn(Job):
    """A job that waits under a rate key on behalf of a task whose producer did not know its `rate_limit`."""

    job_name = "celery.turn"

    def handle(self) -> None:
        """Do nothing: being admitted is the job's whole purpose."""


def rate_of(given: object) -> float:
    """Parse a number or a text such as `100/m` into starts per second. 0 means no limit. Raises ValueError."""
    number, _, unit = str(given or 0).partition("/")
    with suppress(ValueError, KeyError):
        rate = float(number) / _UNITS_S[unit or "s"]
        if rate == 0 or 1 / DELAY_MAX_S <= rate <= RATE_MAX:
            return rate
    raise ValueError(
        f"rate_limit={given!r} is not a valid rate: write tasks per second, or as in '10/s', '100/m' or '5/h'"
    )


def rate_key(task: Any) -> RateKey | None:
    """Return a task's rate key, or None. The key includes the rate, so old and new code never share a limit."""
    rate = rate_of(task.setting("rate_limit"))
    if not rate or task.app.conf.worker_disable_rate_limits:
        return None
    name = f"rate:{rate * 60:g}/m:{task.name}"
    if len(name) > KEY_MAX:
        name = f"{name[: KEY_MAX - 17]}:{digest(name)}"
    return RateKey(name, limit_of_rate(rate), task.name)


def ensure_limit(store: JobStore, key: RateKey) -> None:
    """Declare the key's limit. An operator's stays. Raises the store's errors."""
    checked_s, now_s = _checked_s.setdefault(store, {}), time.monotonic()
    if now_s < checked_s.get(key.name, -math.inf) + _RECHECK_S:
        return
    declare_task_limits(store, {key.name: (key.task, key.limit)}, {key.name: key.limit})
    checked_s[key.name] = now_s


def ensure_limit_at_push(key: RateKey) -> None:
    """Set the key's limit if that is possible now. Otherwise the first run does, and until then one runs at a time."""
    databases: Any = getattr(configured_database(), "connections", None)
    if databases is not None and any(one.in_atomic_block for one in databases.all(initialized_only=True)):
        return  # the store may be in that database, and wait for the caller's lock
    with suppress(StoreUnavailable):  # the push reports it, after its retries
        ensure_limit(default_queue().store, key)


def enforce(context: JobContext, key: RateKey, *, has_key: bool) -> None:
    """Enforce the rate before a run.

    A job without the key sleeps until a `Turn` is admitted for it. Raises as `JobContext.run`.
    """
    with suppress(StoreUnavailable, InvalidArgument):  # unreachable or in memory: the next push or run sets it
        ensure_limit(store_of_jobs(), key)
    if not has_key:
        context.run(f"celery:turn:{context.attempt}", Turn(), limit=key.name, queue=context.queue)
