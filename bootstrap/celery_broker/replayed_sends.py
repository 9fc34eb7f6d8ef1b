"""A task or canvas that a durable function sends between its steps is sent once.

Celery draws the ids before the transport sees a message, and a replay needs the first run's result handle. So the
methods that return one are wrapped. Outside a job of callboard, and for other brokers, they change nothing.
"""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, Any, Final

from celery.result import result_from_tuple

from callboard.celery_broker.internals import sending_methods
from callboard.celery_broker.publisher import wait_in_task
from callboard.pushes.replayed import between_steps

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_ADDRESSING: Final = ("task_id", "queue", "exchange", "routing_key")


@functools.cache
def install() -> None:
    """Wrap `Celery.send_task`, and `apply_async` of chains, groups and chords."""
    for owner, name in sending_methods():
        setattr(owner, name, _sent_once(vars(owner)[name], is_canvas=name == "apply_async"))


def _sent_once(send: Callable[..., Any], *, is_canvas: bool) -> Callable[..., Any]:
    @functools.wraps(send)
    def send_once(self: Any, *args: Any, **options: Any) -> Any:
        if (once := between_steps()) is None:
            return send(self, *args, **options)
        app = self.app if is_canvas else self
        if app.conf.task_always_eager or not str(app.conf.broker_write_url).startswith("callboard:"):
            return send(self, *args, **options)
        wait_in_task(once.read)
        results: list[Any] = []

        def write() -> object:
            results.append(send(self, *args, **options))
            return results[0].as_tuple()

        call = [args, *(options.get(name) for name in ("name", "args", "kwargs", *_ADDRESSING))]
        handle = once.write([_what_canvas(self) if is_canvas else None, call], write)
        return results[0] if results else result_from_tuple(handle, app)

    return send_once


def _what_canvas(signature: Mapping[str, Any]) -> object:
    """Return a signature's tasks and arguments, without the ids that Celery has drawn for them."""
    canvas: Any = signature
    match signature.get("subtask_type"):
        case "chain" | "group":
            return [_what_canvas(task) for task in canvas.tasks]
        case "chord":
            header = canvas.tasks if isinstance(canvas.tasks, dict) else None
            tasks = [_what_canvas(task) for task in ([header] if header else canvas.tasks)]
            return [tasks, canvas.body and _what_canvas(canvas.body)]
        case _:
            return [signature["task"], signature.get("args"), signature.get("kwargs")]
