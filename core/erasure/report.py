"""The result of an erasure."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class EraseReport:
    """The data that `Client.erase` has removed or, in a dry run, would remove.

    Attributes:
        jobs: The number of jobs by the state that they had, such as `{"completed": 3}`. A workflow counts as a job too.
        states: The serial keys whose state goes.
        keys: The other keys whose limits, stops and statistics go.
        schedules: The names of the cron entries that go.
        files: The number of files in `CALLBOARD_RESULTS`.
        shared_keys: Keys that stay, as they may be others' too. Pass those that are not as `keys`.
        shared_jobs: Others' workflows and parent jobs that stay, and may have received the customer's data; also jobs
            that may have a `similar` tag instead. Pass those that are to go as `jobs`.
        pending: The reasons why the erasure is not complete, each with its remedy. Empty if it is.
        similar: The names that differ from the given one only in case or spaces. Their jobs stay.
        calling_job: The id of the job that called `erase`, if it is the customer's. It goes on, and stays with its
            arguments and result until its retention ends or another erasure removes it.
    """

    jobs: dict[str, int] = field(default_factory=dict[str, int])
    states: tuple[str, ...] = ()
    keys: tuple[str, ...] = ()
    schedules: tuple[str, ...] = ()
    files: int = 0
    shared_keys: tuple[str, ...] = ()
    shared_jobs: tuple[str, ...] = ()
    pending: tuple[str, ...] = ()
    similar: tuple[str, ...] = ()
    calling_job: str | None = None
