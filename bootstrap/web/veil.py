"""Jobs for who may see them, but not what is in them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.body import carried, encode_body
from callboard.core.defining.options import JobOptions
from callboard.core.errorrecord import encode_error
from callboard.core.records import ErrorRecord
from callboard.core.watching.causes import place_of
from callboard.jobviews import view_of

if TYPE_CHECKING:
    from callboard.core.records import JobRecord

HIDDEN: Final = "hidden"
"""Stands where arguments would."""


def veiled(record: JobRecord) -> JobRecord:
    """The same job without what its program put into it, or got out of it: errors tell that, too, and unique keys.

    Tags stay, and of its error the kind and the place in the code.
    """
    view = view_of(record)
    body = encode_body(record.name, {}, carried(JobOptions(tags=view.tags)) if view.tags else {})
    error = None
    if record.error is not None:
        error = encode_error(ErrorRecord(view.error_kind, place_of(view.traceback)))
    progress = None if record.progress is None else record.progress._replace(message="")
    return record._replace(body=body, error=error, progress=progress, unique=None, result=None)
