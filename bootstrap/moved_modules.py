"""Imports of internal modules by their former paths. `moved_modules.txt` lists them."""

from __future__ import annotations

import warnings
from functools import cache
from importlib import import_module
from importlib.machinery import ModuleSpec
from typing import TYPE_CHECKING, Any, cast

if TYPE_CHECKING:
    from types import ModuleType


@cache
def moves() -> dict[str, tuple[str, dict[str, str]]]:
    """Return the current path of each moved module and its changed names, by its old path."""
    from callboard.backends.resources import files  # noqa: PLC0415 - only needed for an import that would fail

    rows = map(str.split, files("callboard").joinpath("moved_modules.txt").read_text(encoding="utf-8").splitlines())
    return {
        f"callboard.{old}": (f"callboard.{new}", dict(pair.split("=") for pair in names)) for old, new, *names in rows
    }


class MovedModules:
    """The last finder of `sys.meta_path`, and the loader of the aliases that it finds."""

    def find_spec(self, name: str, _path: object, _target: object = None, /) -> ModuleSpec | None:
        """Return the spec of an alias if `name` is the old path of a module."""
        if not name.startswith("callboard.") or name not in moves():
            return None
        return ModuleSpec(name, cast("Any", self), is_package=True)

    def create_module(self, _spec: ModuleSpec) -> None:
        """Let Python create an empty module."""

    def exec_module(self, alias: ModuleType) -> None:
        """Copy the module's names into its alias, and warn."""
        new, names = moves()[alias.__name__]
        warnings.warn(
            f"{alias.__name__} has moved to {new}; public names are in `callboard` itself",
            DeprecationWarning,
            stacklevel=2,
        )
        vars(alias).update({name: value for name, value in vars(import_module(new)).items() if name[:2] != "__"})
        for old, name in names.items():
            module, _, attribute = name.rpartition(":")  # with a module, if it went elsewhere
            setattr(alias, old, getattr(import_module(f"callboard.{module}") if module else alias, attribute))
