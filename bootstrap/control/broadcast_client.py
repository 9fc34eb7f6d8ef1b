"""Requests and replies over the cluster backend's broadcast, for nodes whose sockets are unreachable."""

from __future__ import annotations

import secrets
import threading
import time
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.clock import SystemClock
from callboard.backends.forks import ProcessLock, notice_fork, renew_in_children
from callboard.config.addresses import mask_url, service_of
from callboard.config.stores import open_cluster
from callboard.control.socket_client import ASK_S, error_of
from callboard.core.cluster.envelope import CLIENT, TIMEOUT_MAX_S, BroadcastFilter, Kind, Sender, unseal
from callboard.core.errors import CodecError, QueueError, Unavailable
from callboard.core.messages import (
    AskEvents,
    EventPage,
    FollowEvents,
    KeptSent,
    Message,
    Nudge,
    Refused,
    decode_message,
    encode_message,
)
from callboard.core.storage.payload_keys import SEALED_EVENTS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from callboard.core.cluster.envelope import ClusterKeys, Envelope
    from callboard.core.messages import EventLine, OrderGiven
    from callboard.core.ports import ClusterBackend
    from callboard.core.records import NodeInfo, Term
    from callboard.core.storage.payload_keys import KeyFingerprints

EVENTS_EVERY_S: Final = 1.0
"""The poll interval for a remote node's events."""
TRIES: Final = 3


class _Request:
    """A request that waits for answers."""

    def __init__(self, targets: frozenset[str]) -> None:
        self.targets = targets
        self.parts: dict[str, dict[int, bytes]] = {}
        self.answers: dict[str, Message] = {}

    def add(self, envelope: Envelope) -> None:
        """Add one part of a reply, and decode the reply once it is complete. A reply has at most 17 parts."""
        parts = self.parts.setdefault(envelope.sender, {})
        parts[envelope.part] = envelope.body
        if len(parts) < envelope.parts:
            return
        try:
            self.answers[envelope.sender] = decode_message(b"".join(parts[number] for number in sorted(parts)))
        except CodecError as error:
            self.answers[envelope.sender] = Refused("CodecError", error.message)


class BroadcastClient:
    """One client's broadcast channel. It connects on first use, is thread-safe, and resets after a fork."""

    def __init__(self, url: str, keys: ClusterKeys, store: str = "") -> None:
        """Keep the addresses of the cluster backend (`url`) and of the store whose nodes are addressed."""
        self._url = url
        self.apart = url != store
        """True if the backend is separate from the store, so nodes of other stores may get the messages too."""
        self._keys = keys
        self._clock = SystemClock()
        self._parents: list[ClusterBackend] = []
        self._sending = ProcessLock()
        self._begin()
        renew_in_children(self)

    def _begin(self) -> None:
        self._me = f"{CLIENT}{secrets.token_hex(8)}"
        self._changed = threading.Condition()
        self._asked: dict[str, _Request] = {}
        self._backend: ClusterBackend | None = None
        self._sender: Sender | None = None
        self._filter: BroadcastFilter | None = None

    def after_fork(self) -> None:
        """Reset in a forked child: the listener thread and the reply address belong to the parent."""
        if self._backend is not None:
            self._parents.append(self._backend)  # garbage collection would close the parent's connections
        self._begin()

    def ask(self, boot_id: str, message: Message, timeout_s: float = ASK_S) -> Message:
        """Send a request to one node and return its reply.

        Raises:
            Unavailable: The backend can't be reached, or no reply came in time.
            QueueError: The node refused the request. The subclass is the one that it names.
            PayloadTooLarge: The request exceeds a broadcast's limit of 62 KiB. Nothing was sent.
        """
        answer = self._ask((boot_id,), boot_id, message, timeout_s).get(boot_id)
        if answer is None:
            raise Unavailable(
                f"no answer came through {mask_url(self._url)} within {timeout_s:g} s: the node may be "
                "gone, or use another cluster backend (--cluster) or key (CALLBOARD_CLUSTER_KEY)"
            )
        if isinstance(answer, Refused):
            raise error_of(answer)
        return answer

    def ask_each(self, boot_ids: Sequence[str], message: Message, timeout_s: float) -> dict[str, Message]:
        """Ask several nodes with one broadcast, and return the replies that came in time. Raises Unavailable."""
        return self._ask(boot_ids, boot_ids[0] if len(boot_ids) == 1 else "", message, timeout_s)

    def nudge(self, given: OrderGiven | None = None, witness: str = "") -> None:
        """Make all nodes poll the store, and the node with boot id `witness` log the command. Raises Unavailable."""
        self._send(Kind.TELL, encode_message(Nudge(given, witness)))

    def is_leaderless(self, cluster_id: str) -> bool:
        """Return True if the backend holds this cluster and it has no leader. Raises Unavailable."""
        with self._sending():
            backend, _ = self._open()
            return backend.cluster_id == cluster_id and backend.leader() is None

    def leader(self) -> tuple[Term, NodeInfo | None] | None:
        """Return the backend's current term, for any store, and its node if registered. Raises Unavailable."""
        with self._sending():
            backend, _ = self._open()
            term = backend.leader()
            return (
                None
                if term is None
                else (term, next((info for info in backend.nodes() if info.boot_id == term.owner), None))
            )

    def close(self) -> None:
        """Close the backend, except the memory backend, which is shared. Idempotent."""
        with self._sending():
            backend, self._backend = self._backend, None
        if backend is not None and service_of(self._url, "cluster") != "memory":
            backend.close()

    def _ask(self, boot_ids: Sequence[str], target: str, message: Message, timeout_s: float) -> dict[str, Message]:
        notice_fork()
        body = encode_message(message)
        correlation = secrets.token_hex(8)
        asked = _Request(frozenset(boot_ids))
        deadline_s = time.monotonic() + timeout_s
        with self._changed:
            self._asked[correlation] = asked
        try:
            self._send(
                Kind.REQUEST, body, target=target, correlation=correlation, timeout_s=min(timeout_s, TIMEOUT_MAX_S)
            )
            with self._changed:
                self._changed.wait_for(
                    lambda: len(asked.answers) == len(asked.targets), max(0.0, deadline_s - time.monotonic())
                )
                return dict(asked.answers)
        finally:
            with self._changed:
                del self._asked[correlation]

    def _send(self, kind: Kind, body: bytes, **fields: Any) -> None:
        with self._sending():
            backend, sender = self._open()
            backend.broadcast(sender.seal(kind, body, self._clock.wall_s(), **fields))

    def _open(self) -> tuple[ClusterBackend, Sender]:
        """Open the backend if needed. Call with `_sending` held."""
        if self._backend is None or self._sender is None:
            backend = open_cluster(self._url, self._clock, holds_leases=False)
            self._filter = BroadcastFilter(backend.cluster_id, self._keys)
            self._sender = Sender(backend.cluster_id, self._me, self._keys)
            try:
                backend.subscribe(self._on_broadcast)
            except QueueError:
                backend.close()
                raise
            self._backend = backend
        return self._backend, self._sender

    def _on_broadcast(self, data: bytes) -> None:
        """Handle a broadcast, on the backend's thread. Invalid replies are dropped, and their request times out."""
        try:
            sealed = unseal(data)
        except CodecError:
            return
        envelope = sealed.envelope
        if envelope.target != self._me or envelope.kind != Kind.REPLY:
            return
        with self._changed:
            asked = self._asked.get(envelope.correlation)
            if asked is None or self._filter is None:
                return
            if not self._filter.refusal(sealed, asked.targets.__contains__, self._clock.wall_s()):
                asked.add(envelope)
                self._changed.notify_all()


class RemoteEvents:
    """A source of a node's events, polled page by page. It has the same interface for them as `SocketClient`."""

    def __init__(
        self, ask: Callable[[Message, float], Message], boot_id: str, sealing: KeyFingerprints | None = None
    ) -> None:
        """Prepare the source. `ask` takes a timeout. `sealing` decrypts job output if the nodes have a payload key."""
        self._sealing = sealing
        self._ask = ask
        self._boot_id = boot_id
        self._closed = threading.Event()

    def follow(self, wanted: FollowEvents) -> Iterator[EventLine | KeptSent]:
        """Yield events until the source is closed. Raises Unavailable, QueueError."""
        after, parts = -1, wanted.parted
        while not self._closed.is_set():
            page = self._page(AskEvents(wanted, after, () if self._sealing is None else self._sealing.opens))
            yield from page.lines
            after = page.next
            if parts and not page.more:
                parts = False
                yield KeptSent()
            if not page.more and (not wanted.follow or self._closed.wait(EVENTS_EVERY_S)):
                return

    def close(self) -> None:
        """Stop polling. Idempotent."""
        self._closed.set()

    def _page(self, asked: AskEvents) -> EventPage:
        for tries_left in reversed(range(TRIES if asked.wanted.follow else 1)):
            try:
                answer = self._ask(asked, ASK_S / TRIES)
            except Unavailable:
                if not tries_left or self._closed.is_set():
                    raise
                continue
            if not isinstance(answer, EventPage):
                raise CodecError(f"expected a page of events, got {type(answer).__name__}")
            return answer if self._sealing is None or not answer.sealed else self._opened(self._sealing, answer.sealed)
        raise AssertionError  # unreachable: the last try returns or raises

    def _opened(self, sealing: KeyFingerprints, sealed: bytes) -> EventPage:
        page = decode_message(sealing.open(sealed, SEALED_EVENTS, self._boot_id))
        if not isinstance(page, EventPage):
            raise CodecError(f"expected a page of events in the decoded reply, got {type(page).__name__}")
        return page
