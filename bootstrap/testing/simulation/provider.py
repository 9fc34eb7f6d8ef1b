"""A provider that is down for longer than its jobs' attempts last, and the checks of the circuit breaker."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.records import Backoff, JobState, NewJob
from callboard.core.storage.key_spec import KeySpec, pack_key_spec

from .world import Sleep

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.records import TakenJob

    from .snapshots import RowSnapshot
    from .world import Activity, World

MAIL: Final = "mail"
"""The name of jobs that need the provider. No others have a circuit breaker."""
_JOBS: Final = 24
_BACKOFF_S: Final = 35.0
_DOWN_S: Final = 100.0
"""The length of the outage, in which all three attempts of each job would fall."""
_TRIALS_MAX: Final = 3
"""Retries that may run in the outage, without other faults."""


class Provider:
    """The provider's state, and what the leaders have made of it."""

    def __init__(self, world: World, rows: Mapping[str, RowSnapshot], need: Callable[..., None]) -> None:
        self._world, self._rows, self._need = world, rows, need
        self._is_down = False
        self._failed: set[str] = set()
        self._failed_retries = 0

    def fails(self, job: TakenJob) -> bool:
        """Return whether a run fails at once."""
        if job.name != MAIL or not self._is_down:
            return False
        self._failed.add(job.id)
        self._failed_retries += job.attempt > 1
        return True

    def logged(self, event: str, fields: Mapping[str, object]) -> None:
        """Check that retries are held only for a reason, and released only for one."""
        if event == "dispatcher.retries_held":
            self._need(fields["name"] == MAIL and len(self._failed) >= 10, "retries are held too soon: {}", fields)
        elif event == "dispatcher.retries_released":
            self._need(not self._is_down, "retries are released in the outage: {}", fields)

    def produce(self, push: Callable[[Sequence[NewJob]], Activity], *, calm: bool) -> Activity:
        """Push jobs, some with a limit key, while the provider is down."""
        rng = self._world.random
        key_spec = pack_key_spec(KeySpec("a", ("provider",)))
        job_ids = [f"mail{number}" for number in range(_JOBS)]
        self._is_down = True
        for job_id in job_ids:
            gate = rng.choice((None, None, key_spec))
            yield from push([NewJob(job_id, MAIL, "a", b"", max_attempts=3, backoff=Backoff(_BACKOFF_S), gate=gate)])
            yield Sleep(rng.choice((0.0, 0.0, 0.5)))
        yield Sleep(_DOWN_S)
        self._is_down = False
        self._world.tell("user", "has its provider back")
        if calm:
            self._need(self._failed_retries <= _TRIALS_MAX, "{} retries ran in the outage", self._failed_retries)
            failed = [job_id for job_id in job_ids if self._rows[job_id].state is JobState.FAILED]
            self._need(not failed, "{} have used up their attempts in the outage", failed)
