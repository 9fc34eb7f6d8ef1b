"""Lookup of the states of any number of jobs, a thousand per store call."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from callboard.core.records import JobState


IDS_MAX: Final = 1_000
"""The maximum number of ids in one store call."""


class StateReader(Protocol):
    """A store that reports job states."""

    def job_states(self, job_ids: Sequence[str]) -> Mapping[str, JobState]:
        """See `OperatorStore.job_states`."""
        ...


def in_parts[T](items: Sequence[T], size: int = IDS_MAX) -> Iterator[Sequence[T]]:
    """Split ids or other items into chunks of `size`, keeping their order."""
    return (items[start : start + size] for start in range(0, len(items), size))


def states_of(store: StateReader, job_ids: Sequence[str]) -> dict[str, JobState]:
    """Return the jobs' states, omitting those that are gone. Without ids, the store is not called."""
    return {job_id: state for part in in_parts(job_ids) for job_id, state in store.job_states(part).items()}
