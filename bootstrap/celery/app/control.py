"""`app.control`: the remote control commands of Celery that callboard supports."""

from __future__ import annotations

from copy import copy
from typing import Any, Final, NoReturn

from callboard.celery.app.inspect import Inspect
from callboard.celery.app.missing import NotThere
from callboard.celery.canvas import listed
from callboard.celery.exceptions import Unsupported
from callboard.celery.rates import rate_key
from callboard.celery.result import AsyncResult
from callboard.connections import default_queue
from callboard.core.messages import SetKeyLimit

_INSTEAD: Final = {
    "purge": "use the command callboard purge QUEUE",
    "add_consumer": "start a node with --queue, or use the command callboard resume QUEUE",
    "cancel_consumer": "use the command callboard pause QUEUE",
    "pool_grow": "use the command callboard scale",
    "pool_shrink": "use the command callboard scale",
    "shutdown": "stop the nodes, or use the command callboard drain",
}


class Control:
    """Admin commands for tasks and nodes."""

    def __init__(self, app: Any) -> None:
        self._app = app

    def revoke(
        self,
        task_id: Any,
        destination: Any = None,
        terminate: bool = False,  # noqa: FBT001, FBT002 - Celery's signature
        signal: Any = None,
        **_: Any,
    ) -> None:
        """Cancel tasks by id. Running tasks are cancelled only with `terminate`."""
        del destination, signal
        for one in listed(task_id):
            AsyncResult(one, app=self._app).revoke(terminate=terminate)

    def terminate(self, task_id: Any, signal: Any = None, **_: Any) -> None:
        """Revoke tasks, including running ones."""
        self.revoke(task_id, terminate=True, signal=signal)

    def inspect(self, destination: Any = None, **options: Any) -> Inspect:
        """Return an `Inspect` for querying nodes."""
        return Inspect(destination, **options)

    def ping(self, destination: Any = None, timeout: float = 1.0, **options: Any) -> list[dict[str, Any]]:
        """Return `{name: {"ok": "pong"}}` for each live node."""
        del timeout
        return [{name: answer} for name, answer in (Inspect(destination, **options).ping() or {}).items()]

    def rate_limit(self, task_name: str, rate_limit: Any, destination: Any = None, **_: Any) -> None:
        """Change a task's existing rate limit, cluster-wide. The change lasts until the task's own rate changes.

        Raises:
            Unsupported: `destination` is given, or the call would add or remove a rate limit.
            NotRegistered: This process does not define the task.
            ValueError: The rate is invalid.
        """
        task = self._app.tasks[task_name]
        changed = copy(task)
        changed.rate_limit = rate_limit or 0
        key, new_key = rate_key(task), rate_key(changed)
        if destination or key is None or new_key is None:
            raise Unsupported(
                f"app.control.rate_limit is not supported for {task_name}: it changes the rate of a task "
                "that has one, for all nodes; to add a rate or take it away, change the task"
            )
        from callboard.control.commands import carry_out  # noqa: PLC0415 - keeps a producer's import fast

        carry_out(default_queue().store, SetKeyLimit(key.name, *new_key.limit))

    def __getattr__(self, name: str) -> NoReturn:
        """Raise Unsupported, with the remedy."""
        raise NotThere(
            f"app.control.{name} is not supported: "
            f"{_INSTEAD.get(name, 'callboard has commands (callboard --help), and callboard.Client')}"
        )
