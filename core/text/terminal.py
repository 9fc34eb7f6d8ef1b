"""Output that was written for a terminal: colours, and progress bars that redraw their line."""

import re
from typing import Final

_STYLES: Final = re.compile(r"\x1b\[(?:[0-9;]{0,40}[mKA]|\?25[hl])")
"""Colours, and the codes with which progress bars erase a line, move up, and hide the cursor."""
REDRAW_S: Final = 10.0
"""The interval at which a line that is being redrawn is reported."""


def last_drawn(line: bytes) -> bytes:
    """Return a line without what its carriage returns have overwritten. One at its end stays."""
    text = line.rstrip(b"\r")
    return line[text.rfind(b"\r") + 1 : len(text) + 1]


def plain_line(line: bytes) -> str:
    """Decode a line, without colours."""
    return _STYLES.sub("", line.rstrip(b"\r").decode("utf-8", "backslashreplace"))


class Redraws:
    """The schedule on which the states of a progress bar become lines."""

    def __init__(self) -> None:
        self._due_s: float | None = None

    def split(self, data: bytes, now_s: float) -> list[bytes]:
        """Split data into lines, of which the last is unfinished."""
        lines = data.split(b"\n")
        if b"\r" not in data:
            return lines
        is_redrawn = b"\r" in lines[-1].rstrip(b"\r")
        lines = list(map(last_drawn, lines))
        if is_redrawn and (self._due_s is None or now_s >= self._due_s):
            if self._due_s is not None:
                lines.append(lines[-1])
            self._due_s = now_s + REDRAW_S
        return lines
