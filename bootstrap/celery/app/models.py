"""`@task(pydantic=True)`: arguments and results that are annotated with models travel as their dicts."""

from __future__ import annotations

import inspect
import sys
import typing
from functools import wraps
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable


def dumped(task: Any, value: Any) -> Any:
    """Convert a pydantic model to a dict, and return other values unchanged."""
    if not _is_model(type(value)):
        return value
    return value.model_dump(**{"mode": "json", **(task.pydantic_dump_kwargs or {})})


def with_models(task: Any) -> None:
    """Wrap the task's function to convert dict arguments to models, and a returned model to a dict."""
    run: Callable[..., Any] = task.run
    taken = inspect.signature(run)
    context = {**(task.pydantic_context or {}), "celery_app": task.app, "celery_task_name": task.name}

    @wraps(run)
    def reading(*args: Any, **kwargs: Any) -> Any:
        call, hints = taken.bind(*args, **kwargs), _hints(inspect.unwrap(run))
        for name, value in call.arguments.items():
            if value is not None and (model := _model_of(hints.get(name))) is not None:
                call.arguments[name] = model.model_validate(value, strict=task.pydantic_strict, context=context)
        return dumped(task, run(*call.args, **call.kwargs))

    vars(task)["run"] = reading


def _hints(function: Any) -> dict[str, Any]:
    """Resolve annotations one by one. A name that exists only for type checkers resolves to None."""
    found: dict[str, Any] = {}
    for name, hint in function.__annotations__.items():
        one = type("One", (), {"__annotations__": {name: hint}})
        try:
            found |= typing.get_type_hints(one, function.__globals__, function.__globals__)
        except NameError:
            found[name] = None
    return found


def _model_of(hint: Any) -> Any:
    """Return the model in `Model` or `Model | None`, else None."""
    options = typing.get_args(hint)
    if len(options) == 2 and type(None) in options and typing.get_origin(hint) not in (dict, tuple):  # noqa: PLR2004
        hint = next(one for one in options if one is not type(None))
    return hint if _is_model(hint) else None


def _is_model(kind: Any) -> bool:
    model = getattr(sys.modules.get("pydantic"), "BaseModel", None)
    return model is not None and inspect.isclass(kind) and typing.get_origin(kind) is None and issubclass(kind, model)
