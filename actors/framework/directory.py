"""The way to a node's actors: their registry, and messages and requests to them."""

from __future__ import annotations

import threading
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, cast

import pykka
from pykka._envelope import Envelope  # pykka's ask() builds the same, but does not export the class

from callboard.core.errors import QueueError
from callboard.core.messages import Message, Refused, decode_message, encode_message

if TYPE_CHECKING:
    from collections.abc import Callable, Sized


class Directory:
    """Live actors by name. Messages to a dead or restarting actor are dropped: it rereads its state."""

    def __init__(self, *, roundtrip: bool = False) -> None:
        """Begin empty; with `roundtrip` every message is encoded and decoded on its way (tests)."""
        self._refs: dict[str, pykka.ActorRef[Any]] = {}
        self._released: dict[str, threading.Event] = {}
        self._roundtrip = roundtrip

    def begin(self, name: str) -> threading.Event:
        """Return the event that a starting actor sets once it has stopped and released its resources."""
        released = threading.Event()
        self._released = {**self._released, name: released}
        return released

    def wait_released(self, name: str, timeout_s: float) -> bool:
        """Wait until the actor has stopped and released its resources. pykka sets `actor_stopped` before that."""
        released = self._released.get(name)
        return released is None or released.wait(timeout_s)

    def add(self, name: str, ref: pykka.ActorRef[Any]) -> None:
        """Register an actor under a name, replacing any dead one."""
        self._refs = {**self._refs, name: ref}  # copied, so that readers in other threads need no lock

    def ref(self, name: str) -> pykka.ActorRef[Any] | None:
        """Return the named actor, or None."""
        return self._refs.get(name)

    def names(self, prefix: str = "") -> tuple[str, ...]:
        """Return the registered names with this prefix."""
        return tuple(name for name in self._refs if name.startswith(prefix))

    def mailbox_sizes(self) -> dict[str, int]:
        """Return the number of messages that wait for each actor, without those that are scheduled for later."""
        return {name: len(cast("Sized", ref.actor_inbox)) for name, ref in self._refs.items()}

    def tell(self, name: str, message: Message) -> bool:
        """Send a message, and return whether a live actor accepted it.

        Raises:
            QueueFull: The actor's mailbox is full.
        """
        ref = self._refs.get(name)
        if ref is None:
            return False
        try:
            ref.tell(decode_message(encode_message(message)) if self._roundtrip else message)
        except pykka.ActorDeadError:
            return False
        return True

    def tell_all(self, prefix: str, message: Message) -> None:
        """Send a message to every actor whose name has this prefix."""
        for name in self.names(prefix):
            self.tell(name, message)


# Non-blocking requests to actors, with the reply delivered to a callback.


class Answer(pykka.ThreadingFuture[Any]):
    """A future that passes its reply to a callback at once, on the actor's thread."""

    def __init__(self, callback: Callable[[Any], None]) -> None:
        """Keep `callback`, which receives the reply or an exception, and must not block."""
        super().__init__()
        self._callback = callback

    def set(self, value: Any = None) -> None:
        """Deliver the actor's reply. If it is a future, deliver its result when done."""
        if isinstance(value, Future):
            value.add_done_callback(self._later)
            return
        super().set(value)
        self._callback(value)

    def _later(self, done: Future[Any]) -> None:
        error = done.exception()
        if error is None:
            self.set(done.result())
        else:
            self._callback(error)

    def set_exception(self, exc_info: Any = None) -> None:
        """Deliver the error if the handler raised or the actor died first."""
        super().set_exception(exc_info)
        try:
            self.get(timeout=0)
        except Exception as error:  # noqa: BLE001 - whatever the handler raised is the answer
            self._callback(error)


def ask_later(ref: pykka.ActorRef[Any] | None, message: Message, callback: Callable[[Any], None]) -> None:
    """Send a request. `callback` gets the reply or an exception at most once, so set your own timeout.

    Raises:
        QueueFull: The actor's mailbox is full. Nothing was sent.
        pykka.ActorDeadError: The actor is missing or dead.
    """
    if ref is None or not ref.is_alive():
        raise pykka.ActorDeadError("the actor is being restarted")
    ref.actor_inbox.put(Envelope(message, reply_to=Answer(callback)))


def message_of(answer: object) -> Message:
    """Convert an actor's reply or exception to a message."""
    if isinstance(answer, Message):
        return answer
    if isinstance(answer, pykka.ActorDeadError):
        return Refused("Unavailable", "the node is starting, stopping, or restarting its dispatcher; try again")
    if isinstance(answer, QueueError):
        return Refused(type(answer).__name__, answer.message)
    return Refused("QueueError", f"internal error in callboard: {type(answer).__name__}: {answer}"[:500])
