"""Events of several nodes as one stream."""

from __future__ import annotations

import json
import queue
import threading
import time
from collections.abc import Callable
from concurrent.futures import wait
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any, Final, Protocol

from callboard.backends.system import WAIT_MAX_S
from callboard.backends.thread_pools import ThreadPoolExecutor
from callboard.core.errors import QueueError, Unavailable
from callboard.core.messages import KeptSent

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.messages import EventLine, FollowEvents
    from callboard.core.records import SessionView

RECHECK_S: Final = 2.0
"""The interval at which a followed stream checks for new nodes."""
KEPT_S: Final = 2.0
"""The time that output is held back for a slow node's retained events. Later ones are shown as they arrive."""
ANSWER_S: Final = 3.0
"""Timeout for the nodes' retained events when not following."""
LINES_MAX: Final = 10_000
"""The maximum events buffered for the reader. Beyond that, the nodes' own limits apply."""


Missing = Callable[[str, str], None]
"""A callback for a node whose events are missing. It gets the node's name and the reason."""


class Source(Protocol):
    """One node's events: by its socket, or page by page from another machine."""

    def follow(self, wanted: FollowEvents) -> Iterator[EventLine | KeptSent]:
        """Yield events, with KeptSent after the retained ones if requested. Raises QueueError if the node is lost."""
        ...

    def close(self) -> None:
        """Close the source, from any thread. Idempotent."""
        ...


def kept(
    sessions: Sequence[SessionView], wanted: FollowEvents, connect: Callable[[SessionView], Source], missing: Missing
) -> list[dict[str, Any]]:
    """Return the nodes' latest retained events in time order. All nodes are asked in parallel, with one deadline.

    Raises:
        QueueError: No node answered. This is the first node's error.
    """
    sources: list[Source] = []

    def read(view: SessionView) -> list[dict[str, Any]]:
        with closing(connect(view)) as source:
            sources.append(source)
            return [line for received in source.follow(wanted) for line in lines_of(received, view.info.node)]

    pool = ThreadPoolExecutor(len(sessions), "callboard-events")
    asked = {pool.submit(read, view): view.info.node for view in sessions}
    answered, _ = wait(asked, ANSWER_S)
    pool.shutdown(wait=False)
    for source in sources:  # also ends the threads that still wait for a reply
        source.close()
    lines: list[dict[str, Any]] = []
    silent: dict[str, QueueError] = {}
    for answer, node in asked.items():
        if answer not in answered:
            silent[node] = Unavailable(f"it did not answer within {ANSWER_S:g} s")
        elif isinstance(error := answer.exception(), QueueError):  # as from a node that has just exited
            silent[node] = error
        else:
            lines += answer.result()
    if len(silent) == len(sessions):
        raise next(iter(silent.values()))
    for node, error in sorted(silent.items()):
        missing(node, str(error))
    return _by_time(lines, wanted.last)


def _by_time(lines: list[dict[str, Any]], last: int) -> list[dict[str, Any]]:
    """Return the newest `last` events in time order."""
    return sorted(lines, key=lambda line: str(line.get("time", "")))[-last:] if last > 0 else []


def lines_of(received: EventLine | KeptSent, node: str) -> list[dict[str, Any]]:
    """Decode an event, preceded by a warning event if some were dropped. KeptSent gives an empty list."""
    if isinstance(received, KeptSent):
        return []
    try:
        line: Any = json.loads(received.line)
    except ValueError:
        line = None
    if not isinstance(line, dict):
        line = {"level": "error", "event": "control.unreadable", "actor": "control", "node": node}
    lost: dict[str, Any] = {
        "time": line.get("time", ""),
        "level": "warning",
        "event": "control.lines_lost",
        "actor": "control",
        "node": node,
        "lines": received.lost,
    }
    return [lost, line] if received.lost else [line]


class Following:
    """A live event stream from all nodes. Each node has a thread, which ends when its connection is closed."""

    def __init__(
        self,
        find: Callable[[], Sequence[SessionView]],
        wanted: FollowEvents,
        connect: Callable[[SessionView], Source],
        missing: Missing,
    ) -> None:
        """Prepare the stream. `find` is polled for live nodes, and `connect` opens a source for one."""
        self._find = find
        self._connect = connect
        self._missing = missing
        self._wanted = wanted
        self._lines: queue.Queue[tuple[str, dict[str, Any] | None]] = queue.Queue(LINES_MAX)
        """Pairs of boot id and event. None marks the end of a node's retained events."""
        self._clients: dict[str, Source] = {}
        self._names: dict[str, str] = {}
        self._threads: list[threading.Thread] = []
        self._closed = False

    def __iter__(self) -> Iterator[dict[str, Any]]:
        """Yield the retained events in time order, then live ones."""
        try:
            self._poll()
            yield from self._first()
            while True:
                yield from (line for _, line in self._receive(RECHECK_S) if line is not None)
                self._poll()
        finally:
            self.close()

    def _receive(self, for_s: float) -> Iterator[tuple[str, dict[str, Any] | None]]:
        end_s = time.monotonic() + for_s
        while (left_s := end_s - time.monotonic()) > 0:
            with suppress(queue.Empty):
                yield self._lines.get(timeout=min(left_s, WAIT_MAX_S))

    def _first(self) -> list[dict[str, Any]]:
        """Return the requested number of retained events, and the live ones that arrived meanwhile."""
        lines: list[dict[str, Any]] = []
        since: list[dict[str, Any]] = []
        waited = dict(self._names)
        received = self._receive(KEPT_S)
        while waited and (one := next(received, None)):
            boot_id, line = one
            if line is None:
                waited.pop(boot_id, None)
            else:
                (lines if boot_id in waited else since).append(line)
        for node in sorted(waited.values()):
            self._missing(node, "it has not answered yet")
        return [*_by_time(lines, self._wanted.last), *_by_time(since, len(since))]

    def close(self) -> None:
        """Close every connection and join the threads. Idempotent."""
        self._closed = True
        for client in list(self._clients.values()):
            client.close()
        while self._threads:
            thread = self._threads.pop()
            while thread.is_alive():
                with suppress(queue.Empty):  # the thread may be blocked on a full queue
                    self._lines.get_nowait()
                thread.join(0.05)

    def _poll(self) -> None:
        self._threads = [thread for thread in self._threads if thread.is_alive()]
        try:
            found = self._find()
        except Unavailable:  # the store is unavailable: keep following the known nodes
            return
        for view in found:
            boot_id = view.info.boot_id
            if boot_id in self._clients:
                continue
            try:
                client = self._connect(view)
            except QueueError:  # starting or stopping: tried again at the next poll
                continue
            self._clients[boot_id], self._names[boot_id] = client, view.info.node
            thread = threading.Thread(
                target=self._read,
                args=(boot_id, view.info.node, client),
                daemon=True,
                name=f"callboard-events-{view.info.node}",
            )
            self._threads.append(thread)
            thread.start()

    def _read(self, boot_id: str, node: str, client: Source) -> None:
        try:
            for received in client.follow(self._wanted):
                for line in lines_of(received, node):
                    self._put(boot_id, line)
                if isinstance(received, KeptSent):
                    self._put(boot_id, None)
        except QueueError:  # the node was lost, or close() closed the connection
            pass
        self._put(boot_id, None)
        client.close()
        for of_nodes in (self._names, self._clients):
            of_nodes.pop(boot_id, None)

    def _put(self, boot_id: str, line: dict[str, Any] | None) -> None:
        if not self._closed:
            self._lines.put((boot_id, line))
