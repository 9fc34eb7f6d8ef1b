"""A child that was executed afresh, because the app's import leaves threads that a fork would not carry over."""

from __future__ import annotations

import os
import sys

from callboard.backends import job_secrets
from callboard.backends.executors import linux
from callboard.backends.executors.aio import load_asyncio
from callboard.backends.executors.app import import_app
from callboard.backends.executors.child_base import ChildSettings
from callboard.backends.executors.child_io import Output
from callboard.backends.executors.forked import run_child
from callboard.backends.executors.inherited_connections import Inherited
from callboard.backends.executors.process_state import surroundings
from callboard.backends.executors.thread_interrupt import watch_sleep
from callboard.backends.executors.wire import FrameReader
from callboard.core.registry import registry
from callboard.core.workflows.event_job import event_job


def main() -> None:
    """Read the settings from stdin, import the app, be a child."""
    ((_, app, path, secrets, ident, settings, fds, template),) = FrameReader().feed(sys.stdin.buffer.read())
    null = os.open(os.devnull, os.O_RDONLY)
    os.dup2(null, 0)
    os.close(null)
    job_secrets.keep(secrets)
    surroundings.watch()
    watch_sleep()
    output = Output()
    output.install()
    linux.mark(ident)  # marks what the import starts; run_child repeats it, as the import may rename this process
    import_app(app, path)
    event_job()
    load_asyncio(registry)
    surroundings.watch_loaded()
    for fd in fds:
        os.set_inheritable(fd, False)  # noqa: FBT003 - the system's function takes it so
    run_child(fds, ident, ChildSettings(*settings), output, template, Inherited())


if __name__ == "__main__":
    main()
