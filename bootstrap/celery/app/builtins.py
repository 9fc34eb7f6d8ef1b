"""The built-in tasks of every app. Without them, one that is pushed by name would be unroutable."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NoReturn

from callboard.celery import canvas
from callboard.celery.exceptions import Unsupported
from callboard.celery.jobs import STARMAP

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable


def _map(task: Any, it: Iterable[Any]) -> list[Any]:
    """Call a task for each item."""
    called = canvas.signature(task).type
    return [called(item) for item in it]


def _starmap(task: Any, it: Iterable[Any]) -> list[Any]:
    """Call a task with each list of arguments."""
    called = canvas.signature(task).type
    return [called(*item) for item in it]


def _chunks(task: Any, it: Iterable[Any], n: int) -> Any:
    """Push jobs that call a task with n lists of arguments each."""
    return canvas.chunks(task, it, n)().as_tuple()


def _accumulate(*args: Any, index: int | None = None) -> Any:
    """Return the arguments, or one of them."""
    return args if index is None else args[index]


def _backend_cleanup() -> None:
    """Do nothing: the leader removes old results."""


def _part_of_a_canvas(*_: Any, **__: Any) -> NoReturn:
    """Raise Unsupported: the leader joins the steps of a canvas."""
    raise Unsupported(
        "this task is not used in a canvas here, because the leader joins its steps: push chain(...), "
        "group(...) or chord(...)"
    )


BUILT_IN: Final[dict[str, Callable[..., Any]]] = {
    "celery.map": _map,
    STARMAP: _starmap,
    "celery.chunks": _chunks,
    "celery.accumulate": _accumulate,
    "celery.backend_cleanup": _backend_cleanup,
    **dict.fromkeys(("celery.chain", "celery.group", "celery.chord", "celery.chord_unlock"), _part_of_a_canvas),
}
