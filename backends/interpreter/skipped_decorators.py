"""Decorators above `@callboard.job`. Nodes call the function below it, so they would never run."""

from __future__ import annotations

import sys
from contextlib import suppress
from types import FunctionType
from typing import TYPE_CHECKING, Any, Final

from callboard.core.errors import InvalidJob
from callboard.core.registry import closure_values

if TYPE_CHECKING:
    from collections.abc import Container

    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.registry import Registry

_WRAPPERS_MAX: Final = 100


def refuse_skipped_decorators(registry: Registry, only: Container[str] | None = None) -> None:
    """Raise InvalidJob if a job's name in its module stands for a wrapper around it. `only` has the names to check."""
    names = (name for name in registry.names() if only is None or name in only)
    wrapped = [
        ".".join(definition.origin)
        for definition in map(registry.get, names)
        if not definition.is_class and _is_wrapped(definition)
    ]
    if wrapped:
        raise InvalidJob(
            f"a decorator above @callboard.job wraps {', '.join(wrapped)}, and nodes would skip it: put "
            "@callboard.job on top, or give the wrapper another name if it is only for direct calls"
        )


def _is_wrapped(definition: JobDefinition) -> bool:
    namespace = getattr(sys.modules.get(definition.home), "__dict__", {})
    found = [namespace.get(definition.origin[1])]
    for wrapper in found:
        if len(found) > _WRAPPERS_MAX:
            break
        with suppress(Exception):  # a lazy object may raise anything when it is asked for an attribute
            if (job := _definition_of(wrapper)) is None:
                found += _wrapped_by(wrapper)
            elif job.name == definition.name:
                return wrapper is not found[0]
    return False


def _definition_of(candidate: Any) -> JobDefinition | None:
    """Return a job's definition. `functools.wraps` copies that to a wrapper, whose `__wrapped__` is the job, though."""
    definition = getattr(candidate, "definition", None)
    return definition if definition is not None and candidate.__wrapped__ is definition.target else None


def _wrapped_by(wrapper: Any) -> list[Any]:
    if hasattr(wrapper, "__wrapped__"):
        return [wrapper.__wrapped__]
    return list(filter(callable, closure_values(wrapper))) if isinstance(wrapper, FunctionType) else []
