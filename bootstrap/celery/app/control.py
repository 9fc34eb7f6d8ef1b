"""`app.control`: what programs ask of Celery's workers, as far as callboard has the same."""

from __future__ import annotations

from typing import Any, Final, NoReturn

from callboard.celery.canvas import listed
from callboard.celery.exceptions import Unsupported
from callboard.celery.result import AsyncResult

_INSTEAD: Final = {
    "inspect": "ask callboard.Client().status(), or callboard.connect().jobs(state='running')",
    "purge": "use the command callboard purge QUEUE",
    "ping": "ask callboard.Client().status()",
    "shutdown": "stop the nodes, or use the command callboard drain",
}


class Control:
    """Orders for nodes."""

    def __init__(self, app: Any) -> None:
        """`app`: whose settings count."""
        self._app = app

    def revoke(self, task_id: Any, destination: Any = None, terminate: bool = False, signal: Any = None,  # noqa: FBT001, FBT002 - as users call it
               **_: Any) -> None:
        """Cancel tasks by their ids; those that run only with `terminate`."""
        del destination, signal
        for one in listed(task_id):
            AsyncResult(one, app=self._app).revoke(terminate=terminate)

    def terminate(self, task_id: Any, signal: Any = None, **_: Any) -> None:
        """The same with `terminate`."""
        self.revoke(task_id, terminate=True, signal=signal)

    def __getattr__(self, name: str) -> NoReturn:
        """Raises Unsupported."""
        if name.startswith("__"):
            raise AttributeError(name)
        raise Unsupported(f"app.control.{name} can't be kept: "
                          f"{_INSTEAD.get(name, 'callboard has commands (callboard --help), and callboard.Client')}")
