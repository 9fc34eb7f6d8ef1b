"""`callboard node --reload`: a node for development, started again when its code or its settings file changes."""

from __future__ import annotations

import importlib.util
import os
import signal
import subprocess
import sys
import threading
from contextlib import contextmanager, suppress
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any, NamedTuple

from callboard.backends.extras import not_installed
from callboard.backends.system import OWN_GROUP, WAIT_MAX_S
from callboard.config.files import OWN_FILE, SHARED_FILE
from callboard.core.errors import Unavailable
from callboard.runtime.serve import handle_stop_signals

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable, Sequence


class _Changed(NamedTuple):
    """A notice that files were saved."""

    paths: frozenset[str]

    @property
    def names(self) -> str:
        """The relative paths, for display."""
        return ", ".join(sorted(os.path.relpath(path) for path in self.paths))


class _Ended(NamedTuple):
    """A notice that the node has exited."""

    code: int


class _Signalled(NamedTuple):
    """A notice that a signal has arrived."""

    number: int


class _WatchFailed(NamedTuple):
    """A notice that the file watcher has failed."""

    error: Exception


_Event = _Changed | _Ended | _Signalled | _WatchFailed


def folders_of(app: Iterable[str]) -> tuple[Path, ...]:
    """Return the folders to watch: the working directory, and those of app modules and scripts outside it."""
    here = Path.cwd()
    found = [here]
    for name in app:
        if name.endswith(".py"):
            places = [Path(name).parent]
        else:
            spec = importlib.util.find_spec(name.partition(".")[0])  # a top-level name imports nothing
            if spec is None:
                continue  # in the working directory, or the node will say that there is none
            of_package = spec.submodule_search_locations
            places = [*map(Path, of_package)] if of_package else [Path(spec.origin or "").parent]
        for place in map(Path.resolve, places):
            if not any(place.is_relative_to(one) for one in found):
                found.append(place)
    return tuple(found)


def serve_reloading(
    args: Sequence[str], folders: Sequence[Path], echo: Callable[[str], None], command: Sequence[str] = ()
) -> int:
    """Run a node, restarting it after each change until a signal stops it. Return its exit code.

    A node that exits with an error, for example in the app's code, is restarted at the next change.

    Args:
        args: Arguments for `callboard node`.
        folders: The folders to watch, recursively.
        echo: Prints a message for the user.
        command: Another command that starts the node. It must call `callboard.runtime.watched.obey`.

    Raises:
        UsageError: watchfiles is not installed.
        Unavailable: The file watcher has failed.
    """
    starts = command or [sys.executable, "-m", "callboard.runtime.watched", *args]
    events: SimpleQueue[_Event] = SimpleQueue()
    with _watching(folders, events), handle_stop_signals(lambda number, _: events.put(_Signalled(number))):
        while True:
            code, cause = _until_end(_start(starts, events), events, echo)
            if isinstance(cause, _Signalled) or (cause is None and code == 0):
                return code
            if cause is None:
                echo("The node has ended. It starts again when a file changes.")
                found = _next(events)
                if not isinstance(found, _Changed):
                    return 0
                echo(f"{found.names} changed: the node starts again")
                cause = found
            _forget_compiled(cause.paths, echo)


def _forget_compiled(paths: Iterable[str], echo: Callable[[str], None]) -> None:
    """Delete cached bytecode: Python misses a change that keeps the file's size and falls in the same second."""
    for path in paths:
        if path.endswith(".py"):
            try:
                Path(importlib.util.cache_from_source(path)).unlink(missing_ok=True)
            except OSError as error:
                echo(f"The node may run the old code of {os.path.relpath(path)}: {error}")


def _until_end(
    node: subprocess.Popen[bytes], events: SimpleQueue[_Event], echo: Callable[[str], None]
) -> tuple[int, _Changed | _Signalled | None]:
    """Wait for the node to exit. Return its exit code and the cause, which is None if it exited by itself."""
    cause: _Changed | _Signalled | None = None
    while True:
        match _next(events):
            case _Ended(code):
                if node.stdin is not None:
                    node.stdin.close()
                return code, cause
            case _Signalled(number) as cause:
                _signal(node, number)
            case _Changed() as change if cause is None:
                echo(f"{change.names} changed: the node stops and starts again")
                _signal(node, signal.SIGTERM)  # a graceful shutdown
                cause = change
            case _Changed(paths):
                if isinstance(cause, _Changed):
                    cause = _Changed(cause.paths | paths)


def _next(events: SimpleQueue[_Event]) -> _Changed | _Ended | _Signalled:
    """Wait for the next notice. Raises Unavailable if the watcher has failed."""
    found: _Event | None = None
    while found is None:
        with suppress(Empty):
            found = events.get(timeout=WAIT_MAX_S)
    if isinstance(found, _WatchFailed):  # a node that runs ends with this process
        raise Unavailable(f"changed files can't be noticed: {found.error}", cause=found.error) from found.error
    return found


def _start(command: Sequence[str], events: SimpleQueue[_Event]) -> subprocess.Popen[Any]:
    """Start a node in its own process group, so that terminal signals reach it once, through this process."""
    node = subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, **OWN_GROUP)  # noqa: S603 - our own program
    threading.Thread(target=lambda: events.put(_Ended(node.wait())), name="callboard-reload", daemon=True).start()
    return node


def _signal(node: subprocess.Popen[bytes], number: int) -> None:
    """See `callboard.runtime.watched`."""
    if node.stdin is not None:
        with suppress(OSError):  # it has just exited, which is reported separately
            node.stdin.write(bytes([number]))


@contextmanager
def _watching(folders: Sequence[Path], events: SimpleQueue[_Event]) -> Generator[None]:
    try:
        import watchfiles  # noqa: PLC0415 - an extra
    except ImportError as error:
        raise not_installed("--reload needs", "watchfiles", "reload", error) from error
    ended = threading.Event()
    ours = watchfiles.PythonFilter(extra_extensions=(f"{os.sep}{OWN_FILE}", f"{os.sep}{SHARED_FILE}"))

    def watch() -> None:
        try:
            for changes in watchfiles.watch(
                *folders,
                watch_filter=ours,
                stop_event=ended,
                debounce=200,
                raise_interrupt=False,
                ignore_permission_denied=True,
            ):
                events.put(_Changed(frozenset(path for _, path in changes)))
        except Exception as error:  # noqa: BLE001 - the watcher's own or the system's; the main thread reports it
            events.put(_WatchFailed(error))

    watcher = threading.Thread(target=watch, name="callboard-watch", daemon=True)
    watcher.start()
    try:
        yield
    finally:
        ended.set()
        watcher.join()
