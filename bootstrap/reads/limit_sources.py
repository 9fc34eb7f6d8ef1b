"""The sources of a key's limit, as commands, the dashboard and a node's log show them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.limits.declared import limit_of_rate
from callboard.core.limits.wait_reason import describe_limit
from callboard.core.text.printable import first_names, printable

if TYPE_CHECKING:
    from callboard.core.limits.declared import LimitSources
    from callboard.core.records import KeyLimit

_JOBS_SHOWN: Final = 3


def limit_text(limit: KeyLimit | None) -> str:
    """Describe a limit, including that of a Celery task without a `rate_limit`."""
    return "no limit" if limit == limit_of_rate(0) else describe_limit(limit)


def describe_sources(sources: LimitSources) -> str:
    """Return the suffix that says where the limit in force comes from. It is empty if code declares none."""
    if sources.code is None:
        return ""
    if not sources.declarations:
        return "" if sources.override else " (no longer in the code, kept for earlier jobs)"
    jobs = printable(first_names(sources.jobs, _JOBS_SHOWN))
    if sources.override is None:
        return f" (declared by {jobs})"
    return f" (set by an operator; the code of {jobs} has {limit_text(sources.code)})"


def sources_json(sources: LimitSources) -> dict[str, object]:
    """Return the fields that `--json` adds for a key with a limit from code."""
    if sources.code is None:
        return {}
    override = None if sources.override is None else sources.override._asdict()
    return {"code": sources.code._asdict(), "override": override, "declared_by": sources.jobs}
