"""Patterns for an app's modules, such as `shop.*.jobs`. Only the packages before the first `*` are imported."""

from __future__ import annotations

import pkgutil
from fnmatch import fnmatchcase
from importlib import import_module
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence


def matching_modules(pattern: str) -> list[str]:
    """Return the sorted names that match. A `*` stands for any text within one part of a name.

    A first part with a `*` is looked for only in the working directory, so that no installed package matches by chance.

    Raises:
        ImportError: The pattern has `**`, or matches nothing.
    """
    if "**" in pattern:
        raise ImportError(f"the pattern {pattern!r} has **: write one * for each level, as in 'shop.*.*.jobs'")
    parts = pattern.split(".")
    fixed = list(takewhile(str.isidentifier, parts))
    package = ".".join(fixed)
    folders = [Path(folder) for folder in getattr(import_module(package), "__path__", ())] if fixed else [Path.cwd()]
    if names := [".".join((*fixed, name)) for name in _matches(folders, parts[len(fixed) :])]:
        return names
    raise ModuleNotFoundError(
        f"no module matches the pattern {pattern!r}: check its spelling and the working directory; "
        "a * stands for one part of a name"
    )


def _matches(folders: Sequence[Path], parts: Sequence[str]) -> Iterator[str]:
    first, *rest = parts
    for name in sorted(_names_in(folders, has_more_parts=bool(rest))):
        if name == first or (fnmatchcase(name, first) and not name.startswith("__")):
            if rest:
                yield from (f"{name}.{inner}" for inner in _matches([folder / name for folder in folders], rest))
            else:
                yield name


def _names_in(folders: Sequence[Path], *, has_more_parts: bool) -> set[str]:
    """Return the modules and packages in these folders. A folder without `__init__.py` only leads to others."""
    names = {module.name for module in pkgutil.iter_modules(map(str, folders))}
    if has_more_parts:
        names.update(path.name for folder in folders for path in folder.glob("*") if path.is_dir())
    return set(filter(str.isidentifier, names))
