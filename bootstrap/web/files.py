"""Styles, scripts and pictures: all that lies in `static/`. A page gets those that are named as its template is."""

from __future__ import annotations

import hashlib
from importlib.resources import files
from pathlib import PurePosixPath
from typing import Final

_KINDS: Final = {".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
_OF_ALL: Final = ("board", "axis", "jobtypes")
"""Names of what each page has."""


class Files:
    """Read once.

    Attributes:
        version: changes with any of them, and stands in their links, so that browsers may keep them.
    """

    def __init__(self) -> None:
        """Read them."""
        found = sorted((files("callboard.web") / "static").iterdir(), key=lambda one: one.name)
        self._bytes = {one.name: one.read_bytes() for one in found if PurePosixPath(one.name).suffix in _KINDS}
        self.version = hashlib.sha256(b"".join(self._bytes.values())).hexdigest()[:12]

    def get(self, name: str) -> tuple[bytes, str] | None:
        """A file and its media type; None where there is no such one."""
        return (self._bytes[name], _KINDS[PurePosixPath(name).suffix]) if name in self._bytes else None

    def of(self, template: str, suffix: str) -> list[str]:
        """The names of a page's styles (`.css`) or scripts (`.js`): those of all pages, then its own."""
        names = dict.fromkeys(f"{stem}{suffix}" for stem in (*_OF_ALL, PurePosixPath(template).stem))
        return [name for name in names if name in self._bytes]
