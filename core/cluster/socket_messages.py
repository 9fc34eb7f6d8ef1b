"""Messages that only a node's socket serves, from what the node knows without asking an actor."""

from __future__ import annotations

from typing import Final

from callboard.core.definitions.job_spec import JobSpec
from callboard.core.messages import Message, message

JOBS_PAGE_MAX: Final = 100
"""The maximum jobs per reply to AskJobs."""


@message(94)
class AskJobs(Message, frozen=True):
    """Ask a node which jobs its app defines; answered with KnownJobs.

    Attributes:
        name: One job's name, or empty for all jobs, sorted by name.
        after: The last name of the previous page.
    """

    name: str = ""
    after: str = ""


@message(95)
class KnownJobs(Message, frozen=True):
    """A page of the jobs that a node defines.

    Attributes:
        more: True if another page follows, starting after the last job's name.
        near: " (did you mean ...)" for a name that is not known.
    """

    specs: tuple[JobSpec, ...]
    more: bool = False
    near: str = ""
