"""Jobs for who may see them, but not what is in them; and without the arguments that nobody is to see."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

from callboard.core.body import carried, encode_body
from callboard.core.codec import FRAME_MAX_BYTES, decode, encode
from callboard.core.defining.options import JobOptions
from callboard.core.errorrecord import encode_error
from callboard.core.errors import CodecError, Unserialisable
from callboard.core.records import ErrorRecord
from callboard.core.watching.causes import place_of
from callboard.core.watching.search import is_named
from callboard.jobviews import view_of

if TYPE_CHECKING:
    from callboard.core.records import JobRecord

HIDDEN: Final = "hidden"
"""Stands where arguments would."""
MASK: Final = "***"
MASKED: Final = ("*password*", "*secret*", "*api_key", "*apikey", "*token", "authorization", "cookie")
"""Names of arguments and headers whose values no page shows. A board's settings add to them."""
_NAME_MAX: Final = 200


def mask_in(value: object, names: tuple[str, ...]) -> bool:
    """Put MASK in place of what has one of these names, however deep within the value; whether there was any."""
    found, left = False, [value]
    while left:
        one = left.pop()
        if isinstance(one, list):
            left += cast("list[object]", one)
        elif isinstance(one, dict):
            named = cast("dict[object, object]", one)
            secret = [name for name in named if isinstance(name, str) and is_named(name[:_NAME_MAX], names)]
            named.update(dict.fromkeys(secret, MASK))
            found = found or bool(secret)
            left += named.values()
    return found


def masked(record: JobRecord, names: tuple[str, ...]) -> JobRecord:
    """The same job with MASK for the arguments and headers of these names."""
    try:
        body: Any = decode(record.body, array_max=FRAME_MAX_BYTES)
    except CodecError:  # pages say that it can't be read
        return record
    if not isinstance(body, dict):
        return record
    parts = cast("dict[str, Any]", body)
    if not mask_in([parts.get("a"), parts.get("h")], names):
        return record
    # `i` has the arguments once more, and `z` counts their datetimes
    kept = {key: value for key, value in parts.items() if key not in {"i", "z"}}
    try:
        return record._replace(body=encode(kept, max_bytes=4 * FRAME_MAX_BYTES))
    except Unserialisable:  # nested too deeply to be shown anyway
        return record._replace(body=encode({"a": {}}))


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
