"""The abstract values that a project's expressions resolve to, as far as they concern Celery."""

from __future__ import annotations

import ast
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from callboard.celery.check.findings import Span

if TYPE_CHECKING:
    from callboard.celery.check.scopes import Scope


@dataclass(frozen=True)
class Named:
    """A Celery module or one of its attributes, such as `celery.signals.task_sent`."""

    origin: str


@dataclass(frozen=True)
class Made:
    """An app, a task, a request, a signature, a result, or a part of an app.

    Attributes:
        kind: A key of `supported_api.samples()`, or a name such as `app.control`.
        held: For a part of an app, its sample objects.
        is_open: True if unread code may give it more attributes.
        is_bound: True if a task's function receives the task.
        spans: The project's code that creates a task.
        defined: The function that a task runs.
    """

    kind: str
    held: tuple[Any, ...] = ()
    is_open: bool = False
    is_bound: bool = False
    spans: tuple[Span, ...] = ()
    defined: ast.AST | None = None


@dataclass(frozen=True)
class Method:
    """A method of a `Made` value."""

    of: Made
    name: str


@dataclass(frozen=True)
class Maker:
    """A task decorator, such as `shared_task` or `app.task(bind=True)`."""

    task: Made


@dataclass(frozen=True)
class Package:
    """A module by its name: of the project, or of another package."""

    name: str
    near: str


@dataclass(frozen=True)
class Code:
    """A function or class of the project, by the scope that it opens; or an object of that class."""

    scope: Scope


Thing = Named | Made | Method | Maker | Package | Code | None


def span_of(node: ast.AST, scope: Scope) -> Span:
    """Return a node's lines, including its decorators."""
    line: int = min(getattr(one, "lineno", 1) for one in (node, *getattr(node, "decorator_list", ())))
    return Span(scope.source.path, line, getattr(node, "end_lineno", None) or line)


def is_task(thing: Thing) -> bool:
    """Return True for a task."""
    return isinstance(thing, Made) and thing.kind == "task"


def value_of(node: ast.expr) -> Any:
    """Evaluate a literal. Ellipsis stands for values that are known only at run time."""
    try:
        return ast.literal_eval(node)
    except (ValueError, TypeError, SyntaxError, MemoryError, RecursionError):
        if isinstance(node, ast.Dict):
            return {
                value_of(key): value_of(one)
                for key, one in zip(node.keys, node.values, strict=True)
                if isinstance(key, ast.Constant)
            }
        return ...


def last_name(node: ast.AST) -> str:
    """Return the last part of a name, such as `patch` for `mock.patch`, or "" for other nodes."""
    return node.id if isinstance(node, ast.Name) else node.attr if isinstance(node, ast.Attribute) else ""


def origin_of(module: str) -> str:
    """Return Celery's name for a module of `celery` or `callboard.celery`, or "" for any other."""
    name = module.removeprefix("callboard.")
    return name if name.partition(".")[0] == "celery" else ""
