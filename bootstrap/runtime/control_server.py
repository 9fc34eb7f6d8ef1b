"""A node's control socket: commands, queries and events for clients of the same user on the same machine.

One thread serves all connections. Input is bounded before it is buffered, and decoded only when complete. The thread
never waits for the Dispatcher's reply, so a slow client costs only one of the 64 connections.
"""

from __future__ import annotations

import selectors
import threading
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import pykka

from callboard.actors.framework.base import CLUSTER, DISPATCHER, HEARTBEAT
from callboard.actors.framework.directory import ask_later, message_of
from callboard.backends.system import peer_uid, user_id
from callboard.backends.waker import Waker
from callboard.config.stores import RELAY_GREETING
from callboard.control.commands import this_user
from callboard.control.socket_file import ControlSocket, open_control_socket
from callboard.core.checks import did_you_mean
from callboard.core.cluster.command_check import event_fields, order_event, order_of
from callboard.core.cluster.refusals import Refusals
from callboard.core.cluster.socket_messages import JOBS_PAGE_MAX, AskJobs, KnownJobs
from callboard.core.errors import CodecError, QueueFull, Unavailable
from callboard.core.events import without_words
from callboard.core.messages import (
    ADMIN_COMMANDS,
    CLIENT_MESSAGES,
    AskEvents,
    AskStatus,
    BeatDue,
    Done,
    EventPage,
    FollowEvents,
    HoursDue,
    Message,
    OrderGiven,
    PruneDue,
    Refused,
    SendNudge,
    SetHours,
    SetRetention,
    decode_message,
    encode_message,
)
from callboard.core.messages.commands import RECONCILED
from callboard.core.storage.payload_keys import SEALED_EVENTS
from callboard.runtime.control_connection import Connection, Stream, event_line
from callboard.runtime.logs import passes

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Sequence

    from callboard.actors.framework.directory import Directory
    from callboard.core.definitions.job_spec import JobSpec
    from callboard.core.messages import EventLine, Message
    from callboard.core.ports import Clock
    from callboard.core.storage.payload_keys import KeyFingerprints
    from callboard.runtime.logs import EventLog

PAGE_LINES_MAX: Final = 1_000
PAGE_CHARS_MAX: Final = 128 << 10
"""The size at which a page of events ends. An event has at most 64 Ki characters, so a page stays under 1 MiB."""
INTEREST_S: Final = 10.0
"""The time for which a poll makes the node retain per-job events."""
CONNECTIONS_MAX: Final = 64
INPUT_MAX_BYTES: Final = 8 << 20
"""Limit of all unfinished frames together."""
ACCEPTS_MAX: Final = 64
"""Connections accepted per turn, so that a flood of new ones does not starve the existing ones."""
CLOSE_S: Final = 1.0
"""The time that followers get at shutdown to read the last events."""
CHECK_S: Final = 10.0
"""The interval between checks that the socket file still exists."""
PAUSE_S: Final = 1.0
"""The pause in accepting connections when the process is out of file descriptors."""


def node_answer(
    log: EventLog, specs: Sequence[JobSpec], sealing: KeyFingerprints | None, boot_id: str, message: Message
) -> Message | None:
    """Answer AskJobs and AskEvents, and return None for other messages.

    Replies go through the cluster backend, so job output is encrypted if the node has a payload key.
    """
    match message:
        case AskJobs():
            return known_jobs(specs, message)
        case AskEvents():
            return sealed_page(log, message, sealing, boot_id)
        case _:
            return None


def known_jobs(specs: Sequence[JobSpec], asked: AskJobs) -> KnownJobs:
    """Answer AskJobs."""
    if asked.name:
        found = [spec for spec in specs if asked.name in spec.names]
        near = "" if found else did_you_mean(asked.name, [spec.name for spec in specs])
    else:
        found, near = sorted((spec for spec in specs if spec.name > asked.after), key=lambda spec: spec.name), ""
    return KnownJobs(tuple(found[:JOBS_PAGE_MAX]), len(found) > JOBS_PAGE_MAX, near)


def sealed_page(log: EventLog, asked: AskEvents, sealing: KeyFingerprints | None, boot_id: str) -> EventPage:
    """Answer AskEvents, leaving out job output if the client could not decrypt it."""
    if sealing is None or not sealing.seals:
        return page_of(log, asked)
    if sealing.seals not in asked.opens:
        return page_of(log, asked, without_words)
    page = page_of(log, asked)
    return EventPage((), page.next, page.more, sealing.seal(encode_message(page), SEALED_EVENTS, boot_id))


def page_of(log: EventLog, asked: AskEvents, shown: Callable[[dict[str, Any]], dict[str, Any]] = dict) -> EventPage:
    """Build a page of events, passing each through `shown`."""
    wanted = asked.wanted
    if wanted.follow:
        log.keep_jobs(INTEREST_S)
    first, kept = log.since(asked.after)
    lost = max(0, first - 1 - asked.after) if asked.after >= 0 else 0
    found = [(number, line) for number, line in enumerate(kept, first) if passes(line, wanted)]
    if asked.after < 0:
        found = found[-wanted.last :] if wanted.last > 0 else []
    lines: list[EventLine] = []
    chars, last = 0, 0
    for number, line in found:
        if len(lines) >= PAGE_LINES_MAX or chars >= PAGE_CHARS_MAX:
            return EventPage(tuple(lines), last, more=True)
        lines.append(event_line(shown(line), lost))
        last, lost = number, 0
        chars += len(lines[-1].line)
    return EventPage(tuple(lines), first + len(kept) - 1)


class ControlServer:
    """The server of one node's control socket, from `open` to `close`."""

    def __init__(
        self, log: EventLog, clock: Clock, directory: Directory, specs: Callable[[], Sequence[JobSpec]]
    ) -> None:
        """Prepare the server. Clients can follow `log`, and `specs` returns the jobs that the app defines."""
        self._log = log
        self._clock = clock
        self._directory = directory
        self._specs = specs
        self._uid = user_id()
        self._socket: ControlSocket | None = None
        self._selector = selectors.DefaultSelector()
        self._connections: dict[int, Connection] = {}
        self._numbers = 0
        self._refusals = Refusals(lambda reason, times: self._emit("control.refused", reason=reason, times=times))
        self._answers: deque[tuple[int, object]] = deque()
        self._more: deque[int] = deque()
        self._waker = Waker()
        self._accept_again_s: float | None = None
        self._check_at_s = clock.boot_s() + CHECK_S
        self._closing = False
        self.relay: Callable[[socket.socket], None] | None = None
        """Takes over the connections on which worker processes make store calls."""
        self._thread = threading.Thread(target=self._run, name="callboard-control", daemon=True)

    def open(self, store: str, node: str) -> str:
        """Start serving on a thread, and return the socket's path for NodeInfo. Raises as open_control_socket."""
        self._socket = open_control_socket(store, node)
        self._selector.register(self._waker, selectors.EVENT_READ)
        self._selector.register(self._socket.listener, selectors.EVENT_READ)
        self._thread.start()
        return str(self._socket.path)

    def close(self) -> None:
        """Send followers the last events, stop the thread, and remove the socket file. Idempotent."""
        self._closing = True
        self._waker.notify()
        if self._thread.is_alive():
            self._thread.join()
        if self._socket is not None:
            self._socket.close()
        self._waker.close()

    def _emit(self, event: str, **fields: Any) -> None:
        self._log.emit("control", event, **fields)

    # The thread

    def _run(self) -> None:
        try:
            while not self._closing:
                self._turn(self._wait_s())
            self._flush_followers()
        except Exception as error:  # noqa: BLE001 - an internal bug: logged, and the node goes on without its socket
            self._emit("control.failed", error=f"the socket is no longer served: {type(error).__name__}: {error}"[:500])
        for connection in list(self._connections.values()):
            self._drop(connection)
        self._selector.close()

    def _flush_followers(self) -> None:
        """Give followers a moment to read the last events."""
        end_s = self._clock.boot_s() + CLOSE_S
        for connection in list(self._connections.values()):
            if connection.stream is None:
                self._drop(connection)
            else:
                connection.stream.end()
                self._write(connection)
        if self._socket is not None and self._accept_again_s is None:
            self._selector.unregister(self._socket.listener)
        while any(c.writing for c in self._connections.values()) and (left_s := end_s - self._clock.boot_s()) > 0:
            self._turn(left_s)

    def _wait_s(self) -> float:
        times = [c.deadline_s for c in self._connections.values() if c.stream is None or c.out]
        times += [at_s for at_s in (self._accept_again_s, self._refusals.due_s) if at_s is not None]
        return max(0.0, min([self._check_at_s, *times]) - self._clock.boot_s())

    def _turn(self, wait_s: float) -> None:
        for key, mask in self._selector.select(wait_s):
            if key.data is not None:
                self._guarded(key.data, lambda c, mask=mask: self._ready(c, mask))  # type: ignore[misc]  # mypy can't infer a lambda with a default
            elif key.fileobj is self._waker:
                self._on_wake()
            else:
                self._accept()
        self._expire(self._clock.boot_s())

    def _guarded(self, connection: Connection, action: Callable[[Connection], None]) -> None:
        """Run an action for one connection. An internal error closes only that connection."""
        if self._connections.get(connection.number) is not connection:
            return
        try:
            action(connection)
        except Exception as error:  # noqa: BLE001 - reported; the other clients and the node go on
            self._emit("control.failed", error=f"{type(error).__name__}: {error}"[:500])
            self._drop(connection)

    def _on_wake(self) -> None:
        """Handle a wake-up: deliver replies, serve queued requests, and send events to followers."""
        self._waker.clear()
        while self._answers:
            number, answer = self._answers.popleft()
            connection = self._connections.get(number)
            if connection is not None and connection.pending:
                self._guarded(connection, lambda c, answer=answer: self._answer(c, message_of(answer)))  # type: ignore[misc]  # as in _turn
        for _ in range(len(self._more)):
            connection = self._connections.get(self._more.popleft())
            if connection is not None:
                self._guarded(connection, self._next)
        for connection in list(self._connections.values()):
            if connection.stream is not None:
                self._guarded(connection, self._write)

    def _expire(self, now_s: float) -> None:
        self._refusals.flush(now_s)
        if now_s >= self._check_at_s:
            self._check_at_s = now_s + CHECK_S
            self._renew()
        if self._accept_again_s is not None and now_s >= self._accept_again_s and self._socket is not None:
            self._accept_again_s = None
            self._selector.register(self._socket.listener, selectors.EVENT_READ)
        for connection in list(self._connections.values()):
            if not connection.overdue(now_s):
                continue
            if connection.pending:
                connection.closing = True
                self._answer(
                    connection,
                    Refused("Unavailable", "the node did not answer in time; a command may still be carried out"),
                )
            else:
                if len(connection.buffer) or connection.out:
                    self._refuse("too slow")
                self._drop(connection)

    def _renew(self) -> None:
        """Recreate the socket file if it was removed: clients can't find the node without it."""
        if self._socket is None or self._accept_again_s is not None:
            return
        try:
            new = self._socket.renewed()
        except (Unavailable, OSError) as error:  # tried again at the next check
            self._emit("control.failed", error=f"the socket's file was removed, and can't be recreated: {error}"[:500])
            return
        if new is not None:
            self._selector.unregister(self._socket.listener)
            self._socket.listener.close()
            self._socket = new
            self._selector.register(new.listener, selectors.EVENT_READ)

    # Connections

    def _accept(self) -> None:
        for _ in range(ACCEPTS_MAX):
            if self._socket is None:
                return
            try:
                client, _ = self._socket.listener.accept()
            except BlockingIOError:
                return
            except OSError as error:  # out of descriptors: the listener stays readable, so stop polling it a while
                self._refuse(f"accept: {error.strerror}")
                self._selector.unregister(self._socket.listener)
                self._accept_again_s = self._clock.boot_s() + PAUSE_S
                return
            self._admit(client)

    def _admit(self, client: socket.socket) -> None:
        client.settimeout(0)
        if (uid := peer_uid(client)) != self._uid:
            self._refuse(f"user {uid}")
            client.close()
        elif len(self._connections) >= CONNECTIONS_MAX and not self._make_room():
            self._refuse(f"{CONNECTIONS_MAX} connections are open")
            client.close()
        else:
            self._numbers += 1
            connection = Connection(client, self._numbers, self._clock.boot_s(), self._socket and self._socket.endpoint)
            self._connections[self._numbers] = connection
            self._selector.register(client, selectors.EVENT_READ, connection)

    def _make_room(self) -> bool:
        """Close the longest idle connection, and return False if all are being served."""
        while True:
            waiting = [connection for connection in self._connections.values() if connection.reading]
            if not waiting:
                return False
            oldest = min(waiting, key=lambda connection: connection.idle_since_s)
            idle_since_s = oldest.idle_since_s
            self._guarded(oldest, lambda c: self._ready(c, selectors.EVENT_READ))  # its request may just have come
            if len(self._connections) < CONNECTIONS_MAX:
                return True
            if oldest.reading and oldest.idle_since_s == idle_since_s:
                self._refuse("too slow, and other clients are waiting")
                self._drop(oldest)
                return True

    def _refuse(self, reason: str) -> None:
        self._refusals.add(reason, self._clock.boot_s())

    def _drop(self, connection: Connection) -> None:
        self._connections.pop(connection.number, None)
        with suppress(KeyError, ValueError):  # not registered while it waits for an answer
            self._selector.unregister(connection.sock)
        connection.close()

    def _ready(self, connection: Connection, mask: int) -> None:
        now_s = self._clock.boot_s()
        if mask & selectors.EVENT_WRITE:
            self._write(connection)
        elif not connection.read(now_s):
            self._drop(connection)
        elif connection.stream is not None and len(connection.buffer):
            self._refuse("sent data while it was following events")
            self._drop(connection)
        else:
            self._next(connection)

    def _write(self, connection: Connection) -> None:
        if not connection.write(self._clock.boot_s()):
            self._drop(connection)
        else:
            self._next(connection)

    def _answer(self, connection: Connection, message: Message) -> None:
        if not connection.answer(message, self._clock.boot_s()):
            self._drop(connection)
        else:
            self._next(connection)

    def _next(self, connection: Connection) -> None:
        """Serve the next request if it is complete. A further one waits until other clients have had their turn."""
        if connection.reading:
            try:
                body = connection.buffer.take()
                if body == RELAY_GREETING and self.relay is not None:
                    self.relay(connection.sock.dup())
                    self._drop(connection)
                elif body is not None:
                    self._serve(connection, decode_message(body))
            except CodecError as error:
                self._refuse("bad frame")
                connection.closing = True
                self._done(connection, connection.answer(Refused("CodecError", error.message), self._clock.boot_s()))
            else:
                if body is not None and connection.reading and len(connection.buffer):
                    self._more.append(connection.number)
                    self._waker.notify()
        self._limit_input()
        self._watch(connection)

    def _limit_input(self) -> None:
        if sum(len(c.buffer) for c in self._connections.values()) > INPUT_MAX_BYTES:
            self._refuse("too many unfinished frames")
            self._drop(max(self._connections.values(), key=lambda c: len(c.buffer)))

    def _watch(self, connection: Connection) -> None:
        """Update the selector's registration to match the connection's state."""
        if self._connections.get(connection.number) is not connection:
            return
        events = selectors.EVENT_READ if connection.reading or connection.stream is not None else 0
        events |= selectors.EVENT_WRITE if connection.writing else 0
        known = self._selector.get_map().get(connection.sock)
        if known is None and events:
            self._selector.register(connection.sock, events, connection)
        elif known is not None and not events:
            self._selector.unregister(connection.sock)
        elif known is not None and known.events != events:
            self._selector.modify(connection.sock, events, connection)

    # Requests

    def _serve(self, connection: Connection, message: Message) -> None:
        now_s = self._clock.boot_s()
        if isinstance(message, AskJobs):
            self._done(connection, connection.answer(known_jobs(self._specs(), message), now_s))
        elif isinstance(message, FollowEvents):
            connection.stream = Stream(self._log, message, self._waker.notify)
            self._done(connection, connection.write(now_s))
        elif isinstance(message, OrderGiven):
            self._log_command(message)
            self._done(connection, connection.answer(Done(), now_s))
        elif isinstance(message, CLIENT_MESSAGES):
            beat = isinstance(message, AskStatus) and message.beat
            self._ask(connection, message, now_s, HEARTBEAT if beat else DISPATCHER)
        else:
            raise CodecError(f"{type(message).__name__} is not a request")

    def _done(self, connection: Connection, alive: bool) -> None:  # noqa: FBT001 - what write and answer return
        if not alive:
            self._drop(connection)

    def _log_command(self, given: OrderGiven) -> None:
        """Log a command that a client has applied, and wake the actors concerned.

        Raises CodecError, InvalidArgument.
        """
        command = order_of(given)
        self._emit("control.command", **(event_fields(command) or {}))  # kept for programs that read this event
        self._emit("order.given", **order_event(command, given.by, given.count))
        if isinstance(command, RECONCILED):
            self._directory.tell(HEARTBEAT, BeatDue())
            self._directory.tell(CLUSTER, SendNudge())
        elif isinstance(command, SetHours):  # the store's notification may come after the client's next push
            # As a request: the client's next request could overtake a notification, and its reply would mislead.
            with suppress(QueueFull, pykka.ActorDeadError):  # the store's notification follows
                ask_later(self._directory.ref(DISPATCHER), HoursDue(), lambda _answer: None)
        elif isinstance(command, SetRetention):
            self._directory.tell(DISPATCHER, PruneDue())

    def _ask(self, connection: Connection, message: Message, now_s: float, actor: str) -> None:
        if (fields := event_fields(message)) is not None:
            self._emit("control.command", **fields)
        number = connection.number

        def answered(answer: object) -> None:
            if isinstance(message, ADMIN_COMMANDS) and isinstance(answer, Done):
                self._emit("order.given", **order_event(message, this_user(), answer.count))
            self._answers.append((number, answer))
            self._waker.notify()

        connection.ask(now_s)
        try:
            ask_later(self._directory.ref(actor), message, answered)
        except (QueueFull, pykka.ActorDeadError) as error:
            self._done(connection, connection.answer(message_of(error), now_s))
