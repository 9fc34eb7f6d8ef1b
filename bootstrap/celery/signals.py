"""Celery's signals. Those with a counterpart in nodes, jobs or pushes are sent.

The others accept receivers, so that modules still load, and warn that they are never sent.
"""

from __future__ import annotations

import logging
import sys
import warnings
import weakref
from inspect import ismethod
from typing import TYPE_CHECKING, Any, Final

from callboard.celery.exceptions import NotKept
from callboard.celery.local import direct

if TYPE_CHECKING:
    from collections.abc import Callable

    Receiver = Callable[..., Any]

__all__ = [
    "Signal",
    "after_setup_logger",
    "after_setup_task_logger",
    "after_task_publish",
    "beat_embedded_init",
    "beat_init",
    "before_task_publish",
    "celeryd_after_setup",
    "celeryd_init",
    "eventlet_pool_apply",
    "eventlet_pool_postshutdown",
    "eventlet_pool_preshutdown",
    "eventlet_pool_started",
    "heartbeat_sent",
    "import_modules",
    "setup_logging",
    "task_failure",
    "task_internal_error",
    "task_postrun",
    "task_prerun",
    "task_received",
    "task_rejected",
    "task_retry",
    "task_revoked",
    "task_sent",
    "task_success",
    "task_unknown",
    "user_preload_options",
    "worker_before_create_process",
    "worker_init",
    "worker_process_init",
    "worker_process_shutdown",
    "worker_ready",
    "worker_shutdown",
    "worker_shutting_down",
]

_LOG: Final = logging.getLogger("callboard.celery")


class Signal:
    """A signal with its receivers.

    Attributes:
        name: Celery's name for it.
        unsent: The reason why it is never sent. Empty if it is sent.
        passed_on: Also send the real Celery's signal of this name, if that is loaded: tracing packages connect there.
    """

    def __init__(self, name: str = "", unsent: str = "", *, passed_on: bool = False) -> None:
        self.name = name
        self.unsent = unsent
        self.passed_on = passed_on
        self._called_once: list[Receiver] = []
        self._receivers: dict[object, tuple[Callable[[], Receiver | None], object]] = {}

    @property
    def receivers(self) -> list[Receiver]:
        """The connected receivers."""
        return [receiver for find, _ in self._receivers.values() if (receiver := find()) is not None]

    def connect(
        self,
        receiver: Receiver | None = None,
        sender: object = None,
        weak: bool = True,  # noqa: FBT001, FBT002 - Celery's signature
        dispatch_uid: object = None,
        **_: Any,
    ) -> Any:
        """Connect a receiver: `@signal.connect`, or `signal.connect(function)`.

        Args:
            receiver: A function that takes the signal's data as keyword arguments.
            sender: Call it only for this task, app or name.
            weak: Hold it by a weak reference (the default).
            dispatch_uid: A key that prevents duplicate connections.
        """

        def connect(function: Receiver) -> Receiver:
            if self.unsent:
                warnings.warn(f"the signal {self.name} is never sent: {self.unsent}", NotKept, stacklevel=3)
            key = (dispatch_uid or _identity(function), id(sender))  # by id, so that a lazy task stays lazy
            self._receivers[key] = (_reference(function) if weak else lambda: function, sender)
            return function

        return connect if receiver is None else connect(receiver)

    def disconnect(
        self, receiver: Receiver | None = None, sender: object = None, dispatch_uid: object = None, **_: Any
    ) -> bool:
        """Disconnect a receiver, and return True if it was connected."""
        key = (dispatch_uid or _identity(receiver), id(sender))
        return self._receivers.pop(key, None) is not None

    def has_listeners(self, sender: object = None) -> bool:
        """Return True if any receiver would be called for this sender."""
        return bool(self._receivers_for(sender))

    def send(self, sender: object, **named: Any) -> list[tuple[Receiver, Any]]:
        """Call all receivers, and return each with its result or exception. Exceptions are logged, not raised."""
        responses = self._call(self._receivers_for(sender), sender, named)
        theirs = getattr(sys.modules.get("celery.signals"), self.name, None) if self.passed_on else None
        if theirs is not None and theirs is not self:  # tests put this package in Celery's place
            responses += theirs.send(sender=direct(sender), **_as_celerys(named))
        return responses

    def send_once(self, sender: object, **named: Any) -> None:
        """Call the receivers that this method has not called before. Safe to re-enter from a receiver."""
        for receiver in self._receivers_for(sender):
            if receiver not in self._called_once:
                self._called_once.append(receiver)
                self._call([receiver], sender, named)

    def _call(self, receivers: list[Receiver], sender: object, named: dict[str, Any]) -> list[tuple[Receiver, Any]]:
        responses: list[tuple[Receiver, Any]] = []
        for receiver in receivers:
            try:
                responses.append((receiver, receiver(signal=self, sender=sender, **named)))
            except Exception as error:  # noqa: BLE001 - from user code; it is logged
                _LOG.exception("a receiver of the signal %s raised: %r", self.name, receiver)
                responses.append((receiver, error))
        return responses

    send_robust = send

    def _receivers_for(self, sender: object) -> list[Receiver]:
        wanted = direct(sender)
        found: list[Receiver] = []
        for key, (find, only) in list(self._receivers.items()):
            receiver = find()
            if receiver is None:
                self._receivers.pop(key, None)
            elif only is None or direct(only) is wanted or (isinstance(only, str) and only == wanted):
                found.append(receiver)
        return found

    def __repr__(self) -> str:
        return f"<Signal: {self.name}>"


def _as_celerys(named: dict[str, Any]) -> dict[str, Any]:
    """Convert `einfo` to billiard's class, which receivers of the real Celery's signals check for."""
    billiard, info = sys.modules.get("billiard.einfo"), named.get("einfo")
    if billiard is None or info is None or info.tb is None:
        return named
    return {**named, "einfo": billiard.ExceptionInfo(info.exc_info)}


def _identity(receiver: Receiver | None) -> object:
    return (id(receiver.__self__), id(receiver.__func__)) if ismethod(receiver) else id(receiver)


def _reference(function: Receiver) -> Callable[[], Receiver | None]:
    if ismethod(function):
        return weakref.WeakMethod(function)
    try:
        return weakref.ref(function)
    except TypeError:  # it does not support weak references
        return lambda: function


_STOPS: Final = "use worker_process_shutdown, which is sent in each worker process when it ends"
_BEAT: Final = "there is no beat process: nodes fire the entries"
_POOL: Final = "callboard has executors of its own (--executor)"

# Around a push
before_task_publish = Signal("before_task_publish", passed_on=True)
after_task_publish = Signal("after_task_publish", passed_on=True)
task_sent = Signal("task_sent", "use after_task_publish")
# Around a run
task_prerun = Signal("task_prerun", passed_on=True)
task_postrun = Signal("task_postrun", passed_on=True)
task_success = Signal("task_success", passed_on=True)
task_retry = Signal("task_retry", passed_on=True)
task_failure = Signal("task_failure", passed_on=True)
task_rejected = Signal("task_rejected")
task_received = Signal("task_received")
task_revoked = Signal("task_revoked", "a cancelled task does not run, and no process is notified")
task_unknown = Signal("task_unknown", "a task that a node does not know waits for one that does")
task_internal_error = Signal("task_internal_error", "what a hook or signal raises is in the node's events")
# A node and its processes
import_modules = Signal("import_modules")
celeryd_init = Signal("celeryd_init")
celeryd_after_setup = Signal("celeryd_after_setup")
setup_logging = Signal("setup_logging")
after_setup_logger = Signal("after_setup_logger")
after_setup_task_logger = Signal("after_setup_task_logger")
worker_init = Signal("worker_init")
worker_ready = Signal("worker_ready")
worker_process_init = Signal("worker_process_init", passed_on=True)
worker_process_shutdown = Signal("worker_process_shutdown", passed_on=True)
worker_before_create_process = Signal("worker_before_create_process", "use worker_process_init")
worker_shutting_down = Signal("worker_shutting_down", _STOPS)
worker_shutdown = Signal("worker_shutdown", _STOPS)
heartbeat_sent = Signal("heartbeat_sent", "see callboard events and callboard status")
beat_init = Signal("beat_init", _BEAT)
beat_embedded_init = Signal("beat_embedded_init", _BEAT)
eventlet_pool_started = Signal("eventlet_pool_started", _POOL)
eventlet_pool_preshutdown = Signal("eventlet_pool_preshutdown", _POOL)
eventlet_pool_postshutdown = Signal("eventlet_pool_postshutdown", _POOL)
eventlet_pool_apply = Signal("eventlet_pool_apply", _POOL)
user_preload_options = Signal("user_preload_options", "Celery's command line is not available")
