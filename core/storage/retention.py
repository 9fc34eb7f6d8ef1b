"""Retention of finished jobs."""

from __future__ import annotations

from typing import Final, NamedTuple

ARGUMENTS_MAX_MB: Final = 1024
"""The default total size, in MiB, of the arguments that a SQL store retains for completed and cancelled jobs."""


class Retention(NamedTuple):
    """A store's retention limits. `prune` removes whatever exceeds one of them, oldest first.

    Attributes:
        finished_max: The maximum number of completed and cancelled rows.
        finished_age_s: Their maximum age, in seconds since they ended.
        failed_max: The maximum number of failed jobs.
        failed_age_s: Their maximum age, in seconds since they failed.
        ids_age_s: The time for which a removed job's id is remembered after it ended. It outlasts any retry of a push.
        finished_least_s: The minimum retention of completed and cancelled rows, regardless of their number, so that a
            producer of a million jobs can still fetch their results.
    """

    finished_max: int = 10_000
    finished_age_s: float = 86_400.0
    failed_max: int = 10_000
    failed_age_s: float = 30 * 86_400.0
    ids_age_s: float = 7 * 86_400.0
    finished_least_s: float = 0.0
