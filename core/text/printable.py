"""Text for terminals and stores: what comes from elsewhere made harmless, and durations as a person says them."""

from __future__ import annotations

import json
import math
import re
from typing import Any, Final

_PAST_ASCII: Final = re.compile("[\x7f-\U0010ffff]")


def printable(value: object) -> str:
    """A value as text; control characters (escape sequences begin with one) are shown escaped."""
    text = str(value)
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


def printable_lines(text: str) -> str:
    """As printable, but lines stay lines."""
    return "\n".join(printable(line.expandtabs(4)) for line in text.split("\n"))


def json_text(value: object, *, indent: int | None = None, compact: bool = False) -> str:
    """JSON in which letters of all languages stay, and what steers a terminal or ends a line for some reader does not.

    What is no JSON is shown as text. JSON itself escapes only the control characters of ASCII.
    """
    encoder = json.JSONEncoder(default=str, ensure_ascii=False, allow_nan=False, indent=indent,
                               separators=(",", ":") if compact else None)
    try:
        text = encoder.encode(value)
    except (TypeError, ValueError):
        text = encoder.encode(_for_json(value))
    if text.isprintable() or (text.isascii() and "\x7f" not in text):
        return text
    return _PAST_ASCII.sub(lambda c: c[0] if c[0].isprintable() else json.dumps(c[0])[1:-1], text)


def _for_json(value: Any) -> Any:
    """Replace the keys and numbers that JSON lacks by text; the encoder's `default` sees neither."""
    if isinstance(value, dict):
        return {_for_json(key) if isinstance(key, str | int | float | None) else str(key): _for_json(part)
                for key, part in value.items()}
    if isinstance(value, list | tuple):
        return list(map(_for_json, value))
    return json.dumps(value) if isinstance(value, float) and not math.isfinite(value) else value


def storable(text: str) -> str:
    """The text; what UTF-8 or a store can't carry (half a character of two, NUL) is escaped."""
    return text.encode("utf-8", "backslashreplace").decode("utf-8").replace("\0", "\\x00")


def quoted(value: object) -> str:
    """The beginning of any value in quotes, for a message: also of one that is nested too deeply to be shown."""
    try:
        text = str(value)
    except Exception:  # noqa: BLE001 - a RecursionError, or whatever its own __str__ raises: the message is of another error
        text = object.__repr__(value)
    return repr(text[:60])


def first_line(text: str, limit: int) -> str:
    """Return the first line. One beyond the limit ends with an ellipsis, after a whole word if that keeps half."""
    line = text.partition("\n")[0]
    if len(line) <= limit:
        return line
    end = line.rfind(" ", limit // 2, limit)
    return f"{line[: limit - 1 if end < 0 else end].rstrip(' ,;:')}…"


_DECIMALS_BELOW_S: Final = 10
_MS_BELOW_S: Final = 0.1


def span(ms: float) -> str:
    """A duration in one unit, such as `1.5 s` or `3 h`."""
    seconds = ms / 1000
    if 0 < seconds < _MS_BELOW_S:
        return f"{ms:.0f} ms"
    for size, unit in ((86_400, "days"), (3_600, "h"), (60, "min")):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds:.0f} s" if seconds >= _DECIMALS_BELOW_S else f"{seconds:.1f} s"
