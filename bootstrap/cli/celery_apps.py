"""Node settings derived from a Celery app: its queues and, with Django, the project's store.

They are needed before the node imports the app, so a subprocess reads them. That costs an extra import, and is done
only for apps whose source mentions Celery.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import traceback
from contextlib import suppress
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple, NoReturn

from callboard.backends.executors.app import import_app, modules_of
from callboard.config.addresses import canonical_url, mask_url
from callboard.config.environment_keys import PASSWORD_FUNCTION
from callboard.config.sources import SETTINGS, Config
from callboard.core.errors import AppImportFailed, InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from callboard.core.definitions.job_spec import JobSpec

_PROBE: Final = (
    "import json, sys; sys.path[:], *asked = json.loads(sys.argv[1]); "
    "from callboard.cli.celery_apps import answer; answer(*asked)"
)
_BUILTIN_TASK: Final = "celery.starmap"
_STORE: Final = SETTINGS["store"]


class AppSettings(NamedTuple):
    """The node settings that a project provides.

    Attributes:
        app: Settings derived from Celery's, by name. All other sources override them.
        django: Variables from settings.py. They override a settings file, as with `manage.py callboard node`.
        celery: For `--celery`, the app's name, module and pool.
    """

    app: dict[str, str]
    django: dict[str, str]
    celery: dict[str, str]


def config_of(flags: Mapping[str, Any], warn: Callable[[str], None]) -> tuple[Config, bool]:
    """Return a node's settings, and whether its app was consulted. Django's are put into this process's environment.

    Raises:
        UsageError: A setting is invalid, or the app can't be imported.
    """
    config = Config(flags)
    app = config.get("app") or ()
    if not app or not speaks_of_celery([*app, *filter(None, [os.environ.get("DJANGO_SETTINGS_MODULE")])]):
        return config, False
    return with_app_settings(flags, ask_app(config, make_tables=not flags.get("store")), warn), True


def with_app_settings(flags: Mapping[str, Any], app_settings: AppSettings, warn: Callable[[str], None]) -> Config:
    """Return the settings, with the app's where no other source has one."""
    if remark := disagreement(Config(flags), app_settings.django.get(_STORE.variable)):
        warn(remark)
    os.environ.update(
        {
            name: value
            for name, value in app_settings.django.items()
            if name not in (_STORE.variable, PASSWORD_FUNCTION) or not flags.get("store")
        }
    )
    config = Config(flags)
    missing: dict[str, Any] = {name: value for name, value in app_settings.app.items() if config.get(name) is None}
    if "executor" in missing:  # the app gives only the default, and flags may name the executors of single pools
        missing["executor"] = (missing["executor"], *(flags.get("executor") or ()))
    return Config({**flags, **missing})


def disagreement(config: Config, django_url: str | None) -> str:
    """Return a warning if the node's configured store differs from the Django project's, else ""."""
    if django_url is None or config.get("store") is None or canonical_url(config.store) == django_url:
        return ""
    source, masked = config.source("store"), mask_url(config.store)
    begin = f"{source} names the store {masked}, but by settings.py the Django project pushes to {mask_url(django_url)}"
    if source == _STORE.flag:
        return f"{begin}: this node does not run those tasks; leave {source} out, or set {_STORE.variable} for both"
    return f"{begin}: this node works on the project's; take the store out of {source}"


def tell_if_overlooked(config: Config, specs: Iterable[JobSpec], warn: Callable[[str], None]) -> None:
    """Warn if a started node has Celery tasks although its app was not consulted for settings."""
    if any(spec.name == _BUILTIN_TASK for spec in specs) and None in (config.get("queues"), config.get("store")):
        warn(
            "none of the modules of --app has the Celery app, so this node does not use its task_default_queue and "
            "task_queues, nor Django's store: name that module too, as in --app proj.celery"
        )


def speaks_of_celery(modules: Iterable[str]) -> bool:
    """Return True if "celery" occurs in these modules or scripts, or in a parent package. Imports nothing."""
    for file in (file for name in modules for file in _files(name)):
        with suppress(OSError, ValueError):  # it is in another folder, or the import will say what is wrong
            if b"celery" in file.read_bytes().lower():
                return True
    return False


def _files(name: str) -> Iterator[Path]:
    if name.endswith(".py"):
        yield Path(name)
        return
    if "*" in name:
        with suppress(ImportError):  # the import reports it
            yield from (file for module in modules_of(name) for file in _files(module))
    parts = name.split(".")
    if parts[0] == "callboard":
        return
    for folder in ("", *sys.path, *_installed_in(parts[0])):
        yield Path(folder, *parts[:-1], f"{parts[-1]}.py")
        yield from (Path(folder, *parts[: size + 1], "__init__.py") for size in range(len(parts)))


def _installed_in(package: str) -> list[str]:
    """Return the parent folders of a package that may not be on sys.path, such as an editable install."""
    with suppress(ImportError, ValueError):
        if (spec := find_spec(package)) is not None:
            return [str(Path(folder).parent) for folder in spec.submodule_search_locations or ()]
    return []


def ask_app(config: Config, *, make_tables: bool) -> AppSettings:
    """Read the app's settings in a subprocess. Raises UsageError."""
    celery = config.get("celery")
    app: Sequence[str] = [celery] if celery else config.get("app")
    command = [sys.executable, "-P", "-c", _PROBE, json.dumps([sys.path, app, make_tables, celery])]
    with subprocess.Popen(  # noqa: S603 - this interpreter, and the node's own app
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    ) as process:
        try:
            line = process.stdout.readline() if process.stdout else b""  # the app's subprocesses may hold the pipe
        finally:
            process.kill()
    found: dict[str, Any] = json.loads(line) if line else {"error": f"its process ended with {process.returncode}"}
    if celery and found.get("kind") == InvalidArgument.__name__:
        raise InvalidArgument(found["message"])
    if "error" in found:
        raise AppImportFailed(f"{', '.join(app)} can't be imported: {found['error']}", kind=found.get("kind", ""))
    return AppSettings(**found)


def answer(app: Sequence[str], make_tables: bool, celery: str | None) -> NoReturn:  # noqa: FBT001 - from a command line
    """Print the app's settings as one JSON line, in the subprocess. Then exit at once, despite the app's threads."""
    out = os.fdopen(os.dup(1), "w", encoding="utf-8")
    os.dup2(2, 1)  # the node's own import shows what the app prints
    found: dict[str, object] = {"app": {}, "django": {}, "celery": {}}
    try:
        import_app(() if celery else app, ())
        if celery:
            probe = import_module("callboard.celery_broker.probe")
            found["app"], found["celery"] = probe.read_settings(celery)
            if probe.set_up_django():
                found["django"] = import_module("callboard.celery.node_settings").of_django(make_tables=make_tables)
        elif "callboard.celery" in sys.modules:
            found |= import_module("callboard.celery.node_settings").app_settings(make_tables=make_tables)
    except BaseException as error:  # noqa: BLE001 - from user code; the node reports it
        found = {
            "error": f"{type(error).__name__}: {error}\n{traceback.format_exc()}",
            "kind": type(error).__name__,
            "message": str(error),
        }
    out.write(f"{json.dumps(found)}\n")
    out.flush()
    os._exit(0)
