"""A cron job's pause across deploys. A generated name has the expression, so a new time makes a new entry."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

_GENERATED: Final = re.compile(
    r"(.+)@(?:[^_@]+(?:_[^_@]+){4}|every[^@]+|hourly|daily|midnight|weekly|monthly|yearly|annually)", re.IGNORECASE
)
"""A name that `job_cron.entry_name` makes. Its group is the job's name."""
_REMOVED_MAX: Final = 1_000


class Pauses(NamedTuple):
    """The pauses after a sync.

    Attributes:
        entries: The new entries that begin paused.
        removed_jobs: The jobs that have lost a paused entry, and have neither a new nor a running one. Oldest first.
    """

    entries: set[str]
    removed_jobs: list[str]


def inherited_pauses(
    is_paused: Mapping[str, bool],
    added: Collection[str],
    removed: Collection[str],
    removed_jobs: Sequence[str],
    renamed: Mapping[str, str] | None = None,
) -> Pauses:
    """Pause a job's new entries if it loses a paused one, now or in an earlier sync, or if all its entries are paused.

    Args:
        is_paused: The state of each stored entry, by name.
        added: The names of the new entries.
        removed: The names of the entries that go.
        removed_jobs: As the last sync has returned them.
        renamed: The current name of each job's alias.
    """
    current = renamed or {}

    def job_of(entry_name: str) -> str:
        return current.get(job := _job_in(entry_name), job)

    running = {job_of(name) for name, paused in is_paused.items() if not paused}
    earlier = (job for job in (current.get(one, one) for one in removed_jobs) if job not in running)
    lost = dict.fromkeys([*earlier, *(job_of(name) for name in removed if is_paused[name])])
    paused_jobs = ({job_of(name) for name in is_paused} - running).union(lost) - {""}
    still_running = (name for name, paused in is_paused.items() if not paused and name not in removed)
    settled = set(map(job_of, (*added, *still_running)))
    return Pauses(
        {name for name in added if job_of(name) in paused_jobs},
        [job for job in lost if job and job not in settled][-_REMOVED_MAX:],
    )


def former_names(entry_name: str, renamed: Mapping[str, str]) -> list[str]:
    """Return what a generated name was under each alias of its job. `renamed` has the current name of each alias."""
    job = _job_in(entry_name)
    return [alias + entry_name.removeprefix(job) for alias, current in renamed.items() if current == job]


def _job_in(entry_name: str) -> str:
    """Return the job in a generated name. A name that a program has chosen gives an empty string."""
    return found[1] if (found := _GENERATED.fullmatch(entry_name)) else ""
