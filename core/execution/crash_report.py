"""The Python stack of a crashed worker process, from the report that `faulthandler` has written."""

import re
from typing import Final

REPORT_STARTS: Final = (b"Fatal Python error: ", b"Windows fatal exception: ")
REPORT_MAX_BYTES: Final = 512 << 10
_FRAME: Final = re.compile(r'^  File "(.*)", line (\d+|\?+) in (.*)$', re.MULTILINE)


def crash_traceback(report: bytes, hidden: tuple[str, ...]) -> str:
    """Return the stack of the thread that crashed, or of all if that was not Python's.

    Frames in files that begin with one of `hidden` are left out.
    """
    title, *threads = report.decode(errors="replace").split("\n\n")
    lines: list[str] = []
    for thread in [one for one in threads if one.startswith(("Current thread 0x", "Stack"))] or threads:
        frames = [
            f'  File "{file}", line {number}, in {name}'
            for file, number, name in _FRAME.findall(thread)
            if not file.startswith(hidden)
        ]
        if frames:
            lines += ["Traceback (most recent call last):", *reversed(frames)]
    return "\n".join([*lines, title.partition("\n")[0], ""]) if lines else ""
