"""The actors' clients for the store and the lease. Each operation is a simulated call that the checks observe."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, cast

from callboard.core.records import Characteristics, outcomes_in
from callboard.core.scheduling.cron_format import CRON

from .announcing_store import AnnouncingStore
from .checks import FENCED
from .world import ServerCall

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.ports import Subscription
    from callboard.core.records import Arrival, Epoch, SessionId, SessionView, Survey, TakenJob, Term

    from .node_context import NodeContext
    from .notifier import Listener


_FENCED_KV = frozenset({"read_ticks", "fenced_read", "fire_ticks", "round"})


def _name_for_checks(name: str, args: Sequence[Any]) -> str:
    """Return an operation's name. The leader's reads and writes of entries are named by their purpose."""
    if name == "read_entries" and any(args[1:]):
        return "read_ticks" if any(ask.kind == CRON for ask in args[0]) else "fenced_read"
    if name == "apply_changes" and any(args[1:]):
        return "fire_ticks" if any(write.kind == CRON for change in args[0] for write in change.writes) else "round"
    return name


class RemoteStore:
    """A `JobStore`, for one actor or for several.

    Attributes:
        before: A callback that gets the name of each operation before it is sent.
        surveyed: The sessions at the time of the last survey.
    """

    def __init__(self, node: NodeContext) -> None:
        self._node, self._store, self._process, self._boot_id = node, node.store, node.main, node.info.boot_id
        self._is_reliable = node.world.chance(0.5)  # actors poll less if notifications are reliable
        # as on SQLite
        self.characteristics = node.store.characteristics._replace(direct_dispatch=node.world.seed % 8 != 1)
        self.before: Callable[[str], None] | None = None
        self.surveyed: tuple[SessionView, ...] = ()
        self._as_leader: Listener | None = None

    def __getattr__(self, name: str) -> Callable[..., Any]:
        return partial(self._ask, name, getattr(self._store, name))

    def survey(self, epoch: Epoch, ready_limit: int, known: int | None = None) -> Survey:
        def operation(*args: Any) -> tuple[Survey, tuple[SessionView, ...]]:
            return self._store.survey(*args), self._store.sessions()

        survey, self.surveyed = self._ask("survey", operation, epoch, ready_limit, known)
        return cast("Survey", survey)

    def _ask(self, name: str, operation: Callable[..., Any], *args: Any, **more: Any) -> Any:
        name = _name_for_checks(name, args)
        if self.before is not None:
            self.before(name)
        sent = [arg.copy() if isinstance(arg, list) else arg for arg in args]  # a duplicate must not see edits
        details = self._details(name, sent)
        if name == "assign" and args[1].changes:
            name = "round"
        call = ServerCall(self._node.store_server, name, partial(operation, *sent, **more), details)
        return self._node.world.wait(self._process, call)

    def _details(self, name: str, args: list[Any]) -> Any:
        """Return the details of an operation that the checks need."""
        if name == "assign":
            self._node.checks.gives(self._boot_id, args[1])
        if name in _FENCED_KV:
            return self._boot_id, args[1]
        if name in FENCED:
            return self._boot_id, tuple(args[:2]) if name == "end_session" else args[0]
        if name == "close_session":
            self._node.checks.closes(self._boot_id, args[0])
        if name in {"beat", "report", "take", "close_session"}:
            return args[0]
        if name == "mark_started":
            return tuple(args[:2])
        if name == "finish":
            session, outcomes, *started = args
            return outcomes_in(outcomes), (session, started[0] if started else ())
        return None

    # Notifications: none of these waits for the store

    def listen(self, topic: str, callback: Callable[[], None]) -> Subscription:
        self._node.notifier.listener = self._process
        listener = self._node.notifier.listen(topic, callback)
        if topic == "leader" and isinstance(self._store, AnnouncingStore):
            self._as_leader = listener
        return listener

    def subscribe_dispatch(self, session: SessionId, pool: str, callback: Callable[[TakenJob], None]) -> Subscription:
        self._node.notifier.listener = self._process
        return self._store.subscribe_dispatch(session, pool, callback)

    def notify(self, topic: str) -> None:
        self._store.notify(topic)

    def arrivals(self) -> tuple[Arrival, ...] | None:
        return None if self._as_leader is None else self._as_leader.take_arrivals()

    def notifications_reliable(self) -> bool:
        return self._is_reliable


class RemoteLease:
    """A `ClusterBackend`."""

    cluster_id = "sim"
    characteristics = Characteristics("lease", "no: it may forget", "yes", ())

    def __init__(self, node: NodeContext) -> None:
        self._node, self._process, self._boot_id = node, node.main, node.info.boot_id
        self._timeout_s = node.world.random.choice((1.0, 1.0, 4.0))  # the longer one exceeds the Elector's deadline

    def __getattr__(self, name: str) -> Callable[..., Any]:
        return partial(self._ask, name)

    def resign(self, term: Term) -> None:
        if term.owner != self._boot_id:
            self._node.checks.buries(self._boot_id, term.owner)
        self._ask("resign", term)

    def watch(self, callback: Callable[[], None]) -> Subscription:
        return self._listen("terms", callback)

    def subscribe(self, callback: Callable[[bytes], None]) -> Subscription:
        """Subscribe to broadcasts, of which the simulation sends none."""
        return self._listen("broadcasts", partial(callback, b""))

    def _listen(self, topic: str, callback: Callable[[], None]) -> Subscription:
        self._node.notifier.listener = self._process
        return self._node.notifier.listen(topic, callback)

    def _ask(self, name: str, *args: Any) -> Any:
        lease = self._node.lease
        call = ServerCall(lease, name, partial(getattr(lease, name), *args), timeout_s=self._timeout_s)
        return self._node.world.wait(self._process, call)
