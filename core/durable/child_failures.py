"""The part that children have in a job's failure."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.error_record import read_error
from callboard.core.records import JobState
from callboard.core.storage.ids import CHILD

if TYPE_CHECKING:
    from callboard.core.records import JobRecord

_CHILD_ID: Final = re.compile(re.escape(CHILD) + r"[0-9A-Za-z-]{1,64}")
_NAMED_MAX: Final = 10


class Failure(NamedTuple):
    """The part that children have in a job's error.

    Attributes:
        children: The ids of the child workflows that it names.
        is_passed_on: It is a single child's error, and the job has added none of its own.
    """

    children: list[str]
    is_passed_on: bool
    is_encrypted: bool


def read_failure(job: JobRecord) -> Failure:
    """Decode a job's error. The stored record has the children's ids only in its text."""
    kind, message, traceback = read_error(job.error)
    children = list(dict.fromkeys(_CHILD_ID.findall(f"{message} {traceback}")))[:_NAMED_MAX]
    is_single = kind == "JobFailed" or (kind == "ExceptionGroup" and "(1 sub-exception)" in message)
    return Failure(children, is_single and bool(children), kind == "Unsealed")


def failed_with_child(job: JobRecord) -> bool:
    """Return True if a child's failure has ended the job, or may have: its error is encrypted."""
    return job.state is JobState.FAILED and bool((failure := read_failure(job)).children or failure.is_encrypted)
