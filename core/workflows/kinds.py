"""A workflow's kind, for ids and unique keys: its name or, if it was given none, that of its first job."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.body import read_body
from callboard.core.errors import CodecError
from callboard.core.storage.unique_keys import is_same_job
from callboard.core.workflows.progress import first_plan

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, NewJob

DEFAULT_NAMES: Final = frozenset({"workflow", "chain", "group", "chord"})


def is_same_kind(store: JobStore, pushed: Sequence[NewJob], stored: JobRecord) -> bool:
    """Return False if a stored workflow is known to be of another kind than a pushed one, given with its jobs."""
    try:
        names = {read_body(body).arguments.get("name") for body in (pushed[0].body, stored.body)}
        steps = first_plan(stored.body).steps
    except CodecError:  # as when this program lacks its payload key
        return True
    if not names <= DEFAULT_NAMES:
        return len(names) == 1 or None in names
    first_id = next((step.job_id(stored.id, 0) for step in steps if step.jobs), None)
    first = None if first_id is None else store.job(first_id)
    return first is None or len(pushed) == 1 or is_same_job(pushed[1].name, first.name, pushed[1].aliases)
