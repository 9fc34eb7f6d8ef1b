"""Importing the user's app: the one import by a name, and that name comes from the command line or the program."""

from __future__ import annotations

import importlib
import os
import sys
import threading
from functools import cache
from importlib.machinery import NamespaceLoader
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Sequence

SCRIPT_NAME: Final = "__callboard_main__"
"""`__name__` of a script that is given by its path: not `__main__`, so its guarded part does not run."""
IMPORTING: Final = threading.Event()
"""Set while this process imports the app: a node that the app starts then would import it again, and so on."""


def import_app(app: Sequence[str], path: Sequence[str]) -> None:
    """Import modules, and scripts whose path ends in .py; whatever they raise is raised.

    Args:
        app: "package.module", "package.*.module" or "path/to/script.py".
        path: Folders to look in behind the working directory and this interpreter's own.

    Raises:
        ImportError: A pattern matches nothing, or a name is only a folder.
    """
    here = os.getcwd()  # noqa: PTH109 - pathlib is a tenth of what a fork server imports, and needed for scripts alone
    if here not in sys.path:
        sys.path.insert(0, here)
    sys.path.extend(folder for folder in path if folder and folder not in sys.path)
    IMPORTING.set()
    try:
        for number, name in enumerate(app):
            if name.endswith(".py"):
                _run_script(name, SCRIPT_NAME if number == 0 else f"{SCRIPT_NAME}{number + 1}")
                continue
            for module in modules_of(name):
                importlib.import_module(module)
    finally:
        IMPORTING.clear()
    for name in app:
        _refuse_bare_folder(name)


def _refuse_bare_folder(name: str) -> None:
    """Raise ImportError for a folder of which no code has run.

    Python imports any folder, so a node above its project would start without jobs and remove their cron entries.
    """
    spec = getattr(sys.modules.get(name), "__spec__", None)
    if spec is None or not isinstance(spec.loader, NamespaceLoader):
        return
    if not any(module.startswith(f"{name}.") for module in list(sys.modules)):
        raise ImportError(
            f"{name!r} is only a folder without __init__.py ({', '.join(spec.submodule_search_locations)}): "
            "check the working directory, or name the module that defines the jobs"
        )


def modules_of(name: str) -> list[str]:
    """Return the modules that match a pattern, or else the name itself. Raises ImportError, also if none does."""
    if "*" not in name or name.endswith(".py"):
        return [name]
    from callboard.backends.executors.app_patterns import matching_modules  # noqa: PLC0415 - only needed for patterns

    return matching_modules(name)


def import_django_urls() -> Exception | None:
    """Import the URLs of a Django project that is set up, and so the tasks of its views. Return what that raised.

    A failure is not fatal: a worker may lack a package or a setting that only views need.
    """
    apps = sys.modules.get("django.apps")
    if apps is None or not apps.apps.ready or not getattr(sys.modules["django.conf"].settings, "ROOT_URLCONF", None):
        return None
    return _import_urls()


@cache  # a module that failed half-way would define its jobs twice
def _import_urls() -> Exception | None:
    try:
        patterns: list[Any] = [importlib.import_module("django.urls").get_resolver()]
        seen: set[int] = set()  # URLs may include themselves
        for pattern in patterns:
            if id(pattern) not in seen:
                seen.add(id(pattern))
                if isinstance(pattern, sys.modules["django.urls"].URLResolver):
                    patterns.extend(pattern.url_patterns)
    except Exception as error:  # noqa: BLE001 - from user code; the caller reports it
        return error
    return None


def _run_script(path: str, name: str) -> None:
    from importlib.util import module_from_spec, spec_from_file_location  # noqa: PLC0415 - only needed for scripts
    from pathlib import Path  # noqa: PLC0415 - as above

    file = Path(path)
    if not file.is_file():
        raise FileNotFoundError(f"there is no file {str(file)!r}")
    folder = str(file.resolve().parent)
    if folder not in sys.path:
        sys.path.insert(0, folder)
    spec = spec_from_file_location(name, file)
    if spec is None or spec.loader is None:
        raise ImportError(f"{str(file)!r} is not a Python file")
    module = module_from_spec(spec)
    sys.modules[name] = module
    spec.loader.exec_module(module)
