"""Jobs without their data, for the roles that may not see it. Secrets are masked in reads/masks.py."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.body import carried, encode_body
from callboard.core.definitions.options import JobOptions
from callboard.core.error_record import encode_error
from callboard.core.monitoring.causes import place_of
from callboard.core.records import ErrorRecord
from callboard.reads.jobs import view_of

if TYPE_CHECKING:
    from callboard.core.records import JobRecord

HIDDEN: Final = "hidden"
"""The placeholder for hidden arguments."""


def redacted(record: JobRecord) -> JobRecord:
    """Return the job without application data, which includes error messages and the unique key.

    Tags remain, as do the error's kind and code location.
    """
    view = view_of(record)
    body = encode_body(record.name, {}, carried(JobOptions(tags=view.tags)) if view.tags else {})
    error = None
    if record.error is not None:
        error = encode_error(ErrorRecord(view.error_kind, place_of(view.traceback)))
    progress = None if record.progress is None else record.progress._replace(message="")
    return record._replace(body=body, error=error, progress=progress, unique=None, result=None)
