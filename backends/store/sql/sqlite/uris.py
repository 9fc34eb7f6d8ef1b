"""The address by which SQLite opens a file that must exist."""

import os
from pathlib import Path
from urllib.parse import quote


def uri_of(path: str, mode: str = "rw") -> str:
    """Return a file's URI. `Path.as_uri` would load `urllib.request`, and `ssl` with it."""
    absolute = Path(path).absolute().as_posix()
    slash = "" if absolute.startswith("/") else "/"  # before a drive's letter
    return f"file://{slash}{quote(os.fsencode(absolute), safe='/:')}?mode={mode}"
