"""The registry of a node's actors."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any

import pykka

from callboard.core.messages import decode_message, encode_message

if TYPE_CHECKING:
    from callboard.core.messages import Message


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
