"""The setting `web_masks`, for programs. Commands have it in their `Config`."""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final

from callboard.config.environment_keys import text_of_environment
from callboard.config.files import OWN_FILE, SHARED_FILE, read_settings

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
        or _of_files()
    )
    return (*named, *([more] if isinstance(more, str) else more))


def _of_files() -> tuple[str, ...]:
    """Return the names in the working directory's settings. A program's may be deleted, or another user's."""
    paths = tuple(path.absolute() for path in map(Path, (OWN_FILE, SHARED_FILE)) if path.is_file())
    return _named_in(paths)


@cache  # each approval's summary asks
def _named_in(paths: tuple[Path, ...]) -> tuple[str, ...]:
    """Return the names in the files of one folder. Their faults concern a program only if they speak of masks."""
    if not any(b"web_mask" in path.read_bytes() for path in paths):
        return ()
    from callboard.config.sources import SETTINGS, parse_value  # noqa: PLC0415 - keeps a producer's import fast

    file = read_settings(paths[0].parent, SETTINGS)
    return tuple(parse_value(SETTINGS["web_masks"], file.values.get("web_masks", ()), file.source))
