"""A partial import of redis-py for nodes: only its connections and errors.

The package loads all its clients and commands, including those for asyncio and clusters, and OpenTelemetry's metrics. A
node uses none of them, and is 10 MiB smaller without. The rest is loaded on demand.
"""

from __future__ import annotations

import os
import sys
from contextlib import contextmanager
from importlib import import_module
from importlib.util import find_spec, module_from_spec
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Generator

_HIDDEN: Final = ("opentelemetry.metrics", "opentelemetry.sdk.metrics")
"""Optional modules that redis-py would load for its own metrics."""


class _Package(ModuleType):
    """A lazy `redis` package, whose `__init__` runs when a name needs it."""

    def __getattr__(self, name: str) -> Any:
        error = getattr(import_module("redis.exceptions"), name, None)
        if isinstance(error, type) and issubclass(error, Exception):
            return error
        if "Redis" in vars(self) or (name.startswith("__") and name != "__version__"):
            raise AttributeError(name)
        if find_spec(f"redis.{name}") is not None:
            return import_module(f"redis.{name}")
        if self.__spec__ is not None and self.__spec__.loader is not None:
            self.__spec__.loader.exec_module(self)  # twice does no harm: other threads may ask, too
        return getattr(self, name)


class _Asyncio(ModuleType):
    """A stub for `asyncio` (4 MiB), from which redis-py needs only annotations and one error class."""

    IncompleteReadError = EOFError
    """The real error's base class, so that catching this catches the real one too."""

    def __getattr__(self, name: str) -> Any:
        real = import_module(self.__name__)
        return object if real is self else getattr(real, name)


class _Metadata(ModuleType):
    """A stub for `importlib.metadata` (2 MiB), which redis-py uses to report its version to servers."""

    def version(self, package: str) -> str:
        """Read the version from the dist-info folder's name. Raises PackageNotFoundError, as the real one does."""
        folder = str(getattr(sys.modules[package], "__file__", "")).rpartition(f"/{package}/")[0]
        for name in os.listdir(folder or "."):  # noqa: PTH208 - the names are all that is wanted
            if name.startswith(f"{package}-") and name.endswith(".dist-info"):
                return name.removesuffix(".dist-info").partition("-")[2]
        return str(self.__getattr__("version")(package))

    def __getattr__(self, name: str) -> Any:
        return getattr(import_module("importlib.metadata"), name)


def import_redis_alone(*addresses: str) -> None:
    """Load what a node with these addresses needs of redis-py, unless that is there already, or not installed."""
    wanted = any(address.startswith("redis") for address in addresses)
    if not wanted or "redis" in sys.modules or (spec := find_spec("redis")) is None:
        return
    package = module_from_spec(spec)
    package.__class__ = _Package
    sys.modules["redis"] = package
    try:
        with _hidden(tls=any(address.startswith("rediss") for address in addresses)):
            import_module("redis.connection")
        vars(sys.modules["redis.utils"])["SSL_AVAILABLE"] = True  # for what is loaded later: it needs ssl to be there
    except ImportError:  # this version can't be imported in parts
        for name in [name for name in sys.modules if name.partition(".")[0] == "redis"]:
            del sys.modules[name]


@contextmanager
def _hidden(*, tls: bool) -> Generator[None]:
    """Replace heavy modules that are not loaded yet with stubs, or with None to make them appear missing."""
    others: dict[str, Any] = dict.fromkeys(_HIDDEN if tls else (*_HIDDEN, "ssl"))
    others |= {"importlib.metadata": _Metadata("importlib.metadata"), "asyncio": _Asyncio("asyncio")}
    others = {name: other for name, other in others.items() if name not in sys.modules}
    sys.modules.update(others)
    try:
        yield
    finally:
        for name in others:
            del sys.modules[name]
