"""Names for Celery's tests. What callboard refuses at an import is refused when it is used, so the other tests run."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any, NoReturn

from callboard.celery import shared_task
from callboard.celery.exceptions import Unsupported

if TYPE_CHECKING:
    from collections.abc import Callable


def refused(why: str) -> Any:
    """A class that can be derived from, and be used for nothing else."""

    class Refusing(type):
        def __call__(cls, *_: Any, **__: Any) -> NoReturn:
            raise Unsupported(why)

        def __getattr__(cls, name: str) -> NoReturn:
            raise AttributeError(name) if name.startswith(("_", "pytest")) else Unsupported(why)

    return Refusing("Refused", (), {})


def _shared_task(*args: Any, **options: Any) -> Any:
    try:
        return shared_task(*args, **options)
    except Unsupported as error:
        return _giving(refused(str(error)))


def _giving(value: Any) -> Callable[..., Any]:
    return lambda *_, **__: value


def taken(module: str, name: str) -> Any:
    """What `from MODULE import NAME` gives."""
    if (module, name) == ("celery", "shared_task"):
        return _shared_task
    if module == "celery.worker.control":  # decorators of commands that no test of these two files sends
        return _giving(_giving(None))
    try:
        found = import_module(f"callboard.{module}")
        return getattr(found, name) if hasattr(found, name) else import_module(f"callboard.{module}.{name}")
    except (ImportError, Unsupported) as error:
        return refused(f"{module}.{name} can't be imported: {error}")
