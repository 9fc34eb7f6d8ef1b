"""A client's way to nodes whose sockets it can't reach: questions and answers by the cluster backend's broadcast."""

from __future__ import annotations

import secrets
import threading
import time
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.clock import SystemClock
from callboard.backends.forks import renew_in_children
from callboard.config.addresses import mask_url, service_of
from callboard.control.socket_client import ASK_S, error_of
from callboard.core.cluster.envelope import CLIENT, TIMEOUT_MAX_S, Kind, Sender, unseal
from callboard.core.cluster.gate import Gate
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
from callboard.core.storing.seals import SEALED_EVENTS
from callboard.stores import open_cluster

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.cluster.envelope import ClusterKeys, Envelope
    from callboard.core.messages import EventLine, OrderGiven
    from callboard.core.ports import ClusterBackend
    from callboard.core.records import NodeInfo, Term
    from callboard.core.storing.seals import Sealing

EVENTS_EVERY_S: Final = 1.0
"""How often a node is asked for new events: two broadcasts a second for each node that is followed from afar."""
TRIES: Final = 3


class _Asked:
    """A request that waits for answers."""

    def __init__(self, targets: frozenset[str]) -> None:
        self.targets = targets
        self.parts: dict[str, dict[int, bytes]] = {}
        self.answers: dict[str, Message] = {}

    def add(self, envelope: Envelope) -> None:
        """One part of an answer; the message once all are there. Bounded: a node has 17 parts at most."""
        parts = self.parts.setdefault(envelope.sender, {})
        parts[envelope.part] = envelope.body
        if len(parts) < envelope.parts:
            return
        try:
            self.answers[envelope.sender] = decode_message(b"".join(parts[number] for number in sorted(parts)))
        except CodecError as error:
            self.answers[envelope.sender] = Refused("CodecError", error.message)


class BroadcastClient:
    """One client's. Opened when it is first needed; safe between threads, and begins anew in a forked child."""

    def __init__(self, url: str, keys: ClusterKeys, store: str = "") -> None:
        """`url` is the cluster backend's address, `store` that of the store whose nodes are meant."""
        self._url = url
        self.apart = url != store
        """Nodes of other stores may hear what is said, too."""
        self._keys = keys
        self._clock = SystemClock()
        self._parents: list[ClusterBackend] = []
        self._begin()
        renew_in_children(self)

    def _begin(self) -> None:
        self._me = f"{CLIENT}{secrets.token_hex(8)}"
        self._changed = threading.Condition()
        self._sending = threading.Lock()
        self._asked: dict[str, _Asked] = {}
        self._backend: ClusterBackend | None = None
        self._sender: Sender | None = None
        self._gate: Gate | None = None

    def after_fork(self) -> None:
        """In the child: the thread that hears answers is the parent's, and so is the name that they are sent to."""
        if self._backend is not None:
            self._parents.append(self._backend)  # collected, it would end connections that the parent uses
        self._begin()

    def ask(self, boot_id: str, message: Message, timeout_s: float = ASK_S) -> Message:
        """Ask one node, and wait for its answer.

        Raises:
            Unavailable: Raised when the backend can't be reached, or no answer came in time.
            QueueError: Raised when the node refused it; of the class that it names.
            PayloadTooLarge: Raised when the request exceeds what a broadcast carries (62 KiB); nothing was sent.
        """
        answer = self._ask((boot_id,), boot_id, message, timeout_s).get(boot_id)
        if answer is None:
            raise Unavailable(f"no answer came through {mask_url(self._url)} within {timeout_s:g} s: the node may be "
                              "gone, or use another cluster backend (--cluster) or key (CALLBOARD_CLUSTER_KEY)")
        if isinstance(answer, Refused):
            raise error_of(answer)
        return answer

    def ask_each(self, boot_ids: Sequence[str], message: Message, timeout_s: float) -> dict[str, Message]:
        """Ask several nodes at once, by one broadcast; what those said that answered in time. Raises Unavailable."""
        return self._ask(boot_ids, "", message, timeout_s)

    def nudge(self, given: OrderGiven | None = None, witness: str = "") -> None:
        """Have all nodes look at the store, and that of this boot id log what was ordered. Raises Unavailable."""
        self._send(Kind.TELL, encode_message(Nudge(given, witness)))

    def is_leaderless(self, cluster_id: str) -> bool:
        """Whether nobody leads in this cluster; False where the backend holds another one. Raises Unavailable."""
        with self._sending:
            backend, _ = self._open()
            return backend.cluster_id == cluster_id and backend.leader() is None

    def leader(self) -> tuple[Term, NodeInfo | None] | None:
        """Who leads in this cluster, for whatever store: the term, and its node, if listed. Raises Unavailable."""
        with self._sending:
            backend, _ = self._open()
            term = backend.leader()
            return None if term is None else (
                term, next((info for info in backend.nodes() if info.boot_id == term.owner), None))

    def close(self) -> None:
        """Close the backend, unless it lives in this process and is others' too. Harmless when repeated."""
        with self._sending:
            backend, self._backend = self._backend, None
        if backend is not None and service_of(self._url, "cluster") != "memory":
            backend.close()

    def _ask(self, boot_ids: Sequence[str], target: str, message: Message, timeout_s: float) -> dict[str, Message]:
        body = encode_message(message)
        correlation = secrets.token_hex(8)
        asked = _Asked(frozenset(boot_ids))
        deadline_s = time.monotonic() + timeout_s
        with self._changed:
            self._asked[correlation] = asked
        try:
            self._send(Kind.REQUEST, body, target=target, correlation=correlation,
                       timeout_s=min(timeout_s, TIMEOUT_MAX_S))
            with self._changed:
                self._changed.wait_for(lambda: len(asked.answers) == len(asked.targets),
                                       max(0.0, deadline_s - time.monotonic()))
                return dict(asked.answers)
        finally:
            with self._changed:
                del self._asked[correlation]

    def _send(self, kind: Kind, body: bytes, **about: Any) -> None:
        with self._sending:
            backend, sender = self._open()
            backend.broadcast(sender.seal(kind, body, self._clock.wall_s(), **about))

    def _open(self) -> tuple[ClusterBackend, Sender]:
        """Under the lock of those that send."""
        if self._backend is None or self._sender is None:
            backend = open_cluster(self._url, self._clock)
            self._gate = Gate(backend.cluster_id, self._keys)
            self._sender = Sender(backend.cluster_id, self._me, self._keys)
            try:
                backend.subscribe(self._heard)
            except QueueError:
                backend.close()
                raise
            self._backend = backend
        return self._backend, self._sender

    def _heard(self, data: bytes) -> None:
        """From the backend's thread; what is refused here is nobody's loss, and the request's time runs out."""
        try:
            sealed = unseal(data)
        except CodecError:
            return
        envelope = sealed.envelope
        if envelope.target != self._me or envelope.kind != Kind.REPLY:
            return
        with self._changed:
            asked = self._asked.get(envelope.correlation)
            if asked is None or self._gate is None:
                return
            if not self._gate.refusal(sealed, asked.targets.__contains__, self._clock.wall_s()):
                asked.add(envelope)
                self._changed.notify_all()


class BroadcastEvents:
    """A node's events by the page; used as a `SocketClient` is for them."""

    def __init__(self, client: BroadcastClient, boot_id: str, sealing: Sealing | None = None) -> None:
        """Nothing is asked yet. `sealing` opens what jobs have said, where the nodes have a payload key."""
        self._sealing = sealing
        self._client = client
        self._boot_id = boot_id
        self._closed = threading.Event()

    def follow(self, wanted: FollowEvents) -> Iterator[EventLine | KeptSent]:
        """Events as they come, until it is closed. Raises Unavailable, QueueError."""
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
        """Ask no more. Harmless when repeated."""
        self._closed.set()

    def _page(self, asked: AskEvents) -> EventPage:
        for tries_left in reversed(range(TRIES if asked.wanted.follow else 1)):
            try:
                answer = self._client.ask(self._boot_id, asked, ASK_S / TRIES)
            except Unavailable:
                if not tries_left or self._closed.is_set():
                    raise
                continue
            if not isinstance(answer, EventPage):
                raise CodecError(f"{type(answer).__name__} came for a page of events")
            return answer if self._sealing is None or not answer.sealed else self._opened(self._sealing, answer.sealed)
        raise AssertionError  # unreachable: the last try returns or raises

    def _opened(self, sealing: Sealing, sealed: bytes) -> EventPage:
        page = decode_message(sealing.open(sealed, SEALED_EVENTS, self._boot_id))
        if not isinstance(page, EventPage):
            raise CodecError(f"{type(page).__name__} was sealed as a page of events")
        return page
