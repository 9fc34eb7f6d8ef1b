"""The setting `web_masks`, for programs. Commands have it in their `Config`."""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final

from callboard.config.environment_keys import text_of_environment

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

_frameworks: Final[set[Callable[[], Iterable[str]]]] = set()


def masks_from(read: Callable[[], Iterable[str]]) -> None:
    """Register a function that returns the names in a framework's settings."""
    _frameworks.add(read)


def own_masks(more: Iterable[str] = ()) -> tuple[str, ...]:
    """Return the names in the variable, else a framework's, else the file's; and `more` besides. Raises UsageError."""
    named = (
        text_of_environment("CALLBOARD_WEB_MASKS").split()
        or [name for read in _frameworks for name in read()]
        or _of_folder(Path.cwd())
    )
    return (*named, *([more] if isinstance(more, str) else more))


@cache
def _of_folder(folder: Path) -> tuple[str, ...]:
    """Return the names in a folder's settings. Cached, since each approval's summary asks."""
    from callboard.config.files import read_settings  # noqa: PLC0415 - a program that only pushes needs neither
    from callboard.config.sources import SETTINGS, parse_value  # noqa: PLC0415 - as above

    file = read_settings(folder, SETTINGS)
    return tuple(parse_value(SETTINGS["web_masks"], file.values.get("web_masks", ()), file.source))
