"""Patterns for an app's modules, such as `shop.*.jobs`. Matches are found in the folders, without an import."""

from __future__ import annotations

import pkgutil
from fnmatch import fnmatchcase
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence


def matching_modules(pattern: str) -> list[str]:
    """Return the sorted names that match. A `*` stands for any text within one part of a name.

    A first part with a `*` is looked for only in the working directory, so that no installed package matches by chance.

    Raises:
        ImportError: The pattern has `**`.
    """
    if "**" in pattern:
        raise ImportError(f"the pattern {pattern!r} has **: write one * for each level, as in 'shop.*.*.jobs'")
    parts = pattern.split(".")
    if parts[0].isidentifier() and (spec := find_spec(parts[0])) is not None:
        inside = [Path(folder) for folder in spec.submodule_search_locations or ()]
        return [f"{parts[0]}.{name}" for name in _matches(inside, parts[1:])]
    return list(_matches([Path.cwd()], parts))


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
