"""`job.state`: the state of a serial key during one run, and the check that async steps leave it alone."""

from __future__ import annotations

import threading
import types
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.durable.step_history import store_of_jobs
from callboard.backends.locks import new_lock
from callboard.core.definitions.argument_keys import tenant_serial_words
from callboard.core.durable import state
from callboard.core.durable.state_owners import labels_of
from callboard.core.errors import Conflict, InvalidArgument, Snooze, usage_failure

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Generator, Iterable, Iterator
    from contextlib import AbstractContextManager

    from callboard.backends.durable.step_history import StepHistory
    from callboard.core.body import Body
    from callboard.core.context import JobContext
    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.records.jobs import StateSave

_SEARCHED_MAX: Final = 1_000
_DEFERRED_MAX_BYTES: Final = 64 << 10
"""A larger state would delay the outcomes that are stored beside it."""


class EntityState:
    """A key's state as it was read, and as the job has changed it.

    Attributes:
        kept: The entries that are saved even if the job does not return.
        is_dirty: True if `save_kept` has something to write.
        may_defer: True if the node can store the state with the job's outcome.
        deferred: What `save` has left to the node.
    """

    def __init__(self, history: StepHistory, key: str, context: JobContext, loaded: state.Loaded | None = None) -> None:
        """Read the state, unless it is given. Store errors propagate."""
        self._history = history
        labels = labels_of(context.tenant.name if context.tenant else None, context.tags)
        self._loaded = (loaded or state.load(store_of_jobs(), history.run[0], key))._replace(labels=labels)
        self._lock = new_lock()
        self._value: dict[str, Any] | None = None
        self._thread: int | None = None
        self.saved_result = self._loaded.result
        self.kept: dict[str, object] = {}
        self.is_dirty = self.may_defer = False
        self.deferred: StateSave | None = None

    def check_tenant(self, definition: JobDefinition, body: Body, tenant: str) -> None:
        """Raise PermanentError if the state is another tenant's. Otherwise a save records it as this one's."""
        if words := tenant_serial_words(definition, body, tenant):
            origin = state.origin_of(tenant, words)
            if state.collides(self._loaded.position, origin):
                raise usage_failure(
                    f"the state of {self._loaded.key!r} belongs to another tenant, whose arguments "
                    f"made the same key: give serial={definition.options.serial!r} a separator that "
                    "no argument contains"
                )
            self._loaded = self._loaded._replace(position=origin)

    @property
    def value(self) -> dict[str, Any]:
        """The dict that the job may change. Raises CodecError."""
        with self._lock:
            if self._value is None:
                self._value = state.decode_state(self._loaded.key, self._loaded.data)
                self._thread = threading.get_ident()
            return self._value

    @property
    def is_used(self) -> bool:
        """True once the job has asked for it."""
        return self._value is not None

    def snapshot(self) -> bytes | None:
        """Return the encoded state for comparison, or None unless this thread is the one that uses it."""
        if self._thread == threading.get_ident():
            with suppress(InvalidArgument):  # it has to be plain data only when the job returns
                return state.encode_state(self._loaded.key, self.value)
        return None

    def changed(self) -> bytes | None:
        """Return the encoded state, or None if it is as it was. Raises PermanentError."""
        try:
            data = None if self._value is None else state.encode_state(self._loaded.key, self._value)
        except InvalidArgument as error:
            raise usage_failure(f"{error.message}; the old state stays", cause=error) from error
        return None if data == self._loaded.data else data

    def keep(self, name: str, value: object) -> None:
        """Set an entry that is also saved if the run fails or sleeps, so that the job's next run finds it too."""
        self._encode_with({**self.kept, name: value})  # PayloadTooLarge is raised here, where the job sees it
        self.value[name] = self.kept[name] = value
        self.is_dirty = True

    def _encode_with(self, entries: dict[str, object]) -> bytes:
        return state.encode_state(self._loaded.key, state.decode_state(self._loaded.key, self._loaded.data) | entries)

    def save_kept(self) -> None:
        """Store the kept entries alone, unless the job has removed them. Store errors propagate."""
        if self.is_dirty:
            data = self._encode_with({name: value for name, value in self.kept.items() if name in self.value})
            state.save_unfinished(store_of_jobs(), self._history.run, self._loaded, data)
            self.is_dirty = False

    def defers(self, data: bytes) -> bool:
        """Return True if `save` leaves this state to the node, and so makes no store call."""
        # Kept entries and a saga's return must be stored even if the outcome never is.
        return self.may_defer and not (self._history.is_saga or self.is_dirty) and len(data) <= _DEFERRED_MAX_BYTES

    def save(self, data: bytes, result: bytes | None) -> None:
        """Store the state with the job's result, or leave that to the node. Raises StaleToken and store errors."""
        history = self._history
        if self.defers(data):
            self.deferred = state.save_with_outcome(history.run, self._loaded, data, result or b"")
            return
        try:
            state.save(store_of_jobs(), history.run, self._loaded, data, result or b"", is_saga=history.is_saga)
        except Conflict as error:  # an operator has cleared it: run again from that
            raise Snooze(0) from error
        history.is_saga = False


def shares_data(state: object, values: Iterable[object]) -> bool:
    """Return True if one of the values is, or holds, a list or dict of the state."""
    passed = set(islice(_containers(list(values)), _SEARCHED_MAX))
    return bool(passed) and not passed.isdisjoint(_containers([state]))


def _containers(pending: list[Any]) -> Iterator[int]:
    seen: set[int] = set()
    for value in pending:
        kind: Any = type(value)
        is_record = hasattr(kind, "__dataclass_fields__")
        if (is_record or kind in (list, dict, tuple)) and id(value) not in seen:
            seen.add(id(value))
            if kind in (list, dict):
                yield id(value)
            fields = getattr(value, "__dict__", {}) if is_record else value
            pending += fields.values() if is_record or kind is dict else value  # breadth first


@types.coroutine
def guarded(
    coroutine: Coroutine[Any, Any, None], guard: Callable[[], AbstractContextManager[None]]
) -> Generator[Any, Any]:
    """Await a coroutine, with a guard around each stretch of its code between two waits."""
    resume: Callable[[Any], Any] = coroutine.send
    value: Any = None
    while True:
        with guard():
            try:
                awaited = resume(value)
            except StopIteration:
                return
        try:
            resume, value = coroutine.send, (yield awaited)
        except BaseException as error:  # noqa: BLE001 - it is raised in the coroutine
            resume, value = coroutine.throw, error
