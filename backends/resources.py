"""Access to the SQL and Lua files that ship beside the modules."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from importlib.resources.abc import Traversable


def files(package: str) -> Traversable:
    """Return a loaded package's folder, avoiding importlib.resources, whose archive support costs 2 MiB."""
    folder = Path(sys.modules[package].__file__ or "").parent
    if folder.is_dir():
        return folder
    from importlib.resources import files as anywhere  # noqa: PLC0415 - for a package in an archive alone

    return anywhere(package)
