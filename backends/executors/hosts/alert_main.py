"""The process that calls the app's on_alert hooks. It reads the app's source, and then alerts, from standard input."""

from __future__ import annotations

import asyncio
import inspect
import os
import threading
import time
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any, Final

from callboard.backends import job_secrets
from callboard.backends.executors.app import import_app, import_django_urls
from callboard.backends.executors.hosts.preparation import AppSource
from callboard.backends.executors.runs.error_records import in_a_line
from callboard.backends.executors.wire import FrameReader
from callboard.backends.system.common import chunks, take_input
from callboard.backends.threads import started
from callboard.core.definitions.hooks import hooks, name_of_hook
from callboard.core.monitoring.problems import Alert

if TYPE_CHECKING:
    from collections.abc import Callable

FAILURE: Final = "\x00failure "
"""The mark before a line of output that reports a failure."""
HOOK_S: Final = 10.0
"""The time after which the next call no longer waits for a hook."""
END_S: Final = 2.0
"""The time that calls still have once the node has ended."""


def main() -> None:
    """Import the app, and call its hooks until the node closes the pipe."""
    frames, stdin_fd = SimpleQueue[list[Any]](), take_input()
    started(lambda: _read(stdin_fd, frames), "callboard-alerts")
    if not (first := frames.get()):
        return
    source = AppSource(*first[1])
    job_secrets.keep(source.secrets)
    try:
        import_app(source.modules, source.path)
    except BaseException as error:  # noqa: BLE001 - sys.exit at import is a failure to import like any other
        _report(f"the app can't be imported: {in_a_line(error)}")
        return
    import_django_urls()  # the node has reported its error
    if not hooks.alert:
        _report("the app's import registers no hook: move @on_alert out of on_node_start, which does not run here")
    while message := frames.get():
        for hook in hooks.alert:
            _call(hook, Alert(*message[1:]))


def _read(stdin_fd: int, frames: SimpleQueue[list[Any]]) -> None:
    """Pass the node's frames on, and exit after the node, even while the import or a hook hangs."""
    reader = FrameReader()
    for data in chunks(stdin_fd):
        for message in reader.feed(data):
            frames.put(message)
    frames.put([])
    time.sleep(END_S)
    os._exit(0)


def _call(hook: Callable[[Alert], Any], alert: Alert) -> None:
    def call() -> None:
        try:
            if inspect.iscoroutine(returned := hook(alert)):
                asyncio.run(returned)
        except BaseException as error:  # noqa: BLE001 - reported, and the other hooks go on
            _report(f"{name_of_hook(hook)} raised {in_a_line(error)}")

    thread = threading.Thread(target=call, name="callboard-alert", daemon=True)
    thread.start()
    thread.join(HOOK_S)
    if thread.is_alive():
        _report(f"{name_of_hook(hook)} has not returned within {HOOK_S:g} s")


def _report(text: str) -> None:
    os.write(1, f"{FAILURE}{text}\n".encode(errors="replace"))


if __name__ == "__main__":
    main()
    os._exit(0)  # the app's threads and a hook that hangs must not keep it
