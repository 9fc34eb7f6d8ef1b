"""The methods of `Client` that report on a cluster."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from callboard.actors.leader.unroutable import with_needs
from callboard.backends.processes import Processes
from callboard.client.nodes import ClientNodes
from callboard.config.addresses import mask_url, place_option
from callboard.control import event_stream, store_requests
from callboard.control.broadcast_client import RemoteEvents
from callboard.control.socket_client import SocketClient
from callboard.control.stalls import read_stalls
from callboard.core.checks import lookup_id
from callboard.core.cluster import foreign_leader
from callboard.core.cluster.node_status import StoredStatus, read_statuses
from callboard.core.errors import InvalidArgument, QueueError, Unavailable
from callboard.core.events import level_number
from callboard.core.leader.stored_holds import read_unroutable
from callboard.core.messages import (
    AskStatus,
    FollowEvents,
    NodeStatus,
)
from callboard.core.monitoring.waits import count_waiting
from callboard.core.records import JobState
from callboard.core.scheduling import opening_hours
from callboard.core.storage.payload_keys import sealing_of
from callboard.reads.problems import with_problems
from callboard.reads.status import RUNNING_MAX, Status, status_of, with_backlogs, with_summary, with_warnings

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from callboard.control.discovery import Discovery
    from callboard.core.monitoring.minutes import History
    from callboard.core.monitoring.throughput import MinuteRuns
    from callboard.core.records import SessionView


class ClientMonitoring(ClientNodes):
    """Status and log events."""

    def status(self, history: History | None = None, runs: Mapping[int, MinuteRuns] | None = None) -> Status:
        """Return the cluster's state: nodes, leader and epoch, queues with counts, slots, running jobs and health.

        Args:
            history: Internal. The last minutes' history, if the caller has already read it.
            runs: Internal. Likewise, the last hour's runs by minute.

        Example:
            >>> job_id = client.push(send_receipt.bind(17), queue="emails")
            >>> {one.queue: one.ready for one in client.status().queues}
            {'emails': 1}
        """
        store = self.store
        sessions, known = self._live()
        stored = self._fresh_statuses(sessions, known)
        others = [view for view in sessions if view.info.boot_id not in stored]
        answers = {
            boot_id: answer
            for boot_id, answer in self._ask_each(others, AskStatus(), known).items()
            if isinstance(answer, NodeStatus) and answer.boot_id == boot_id
        }
        leaderless = not (answers or stored) and self._is_leaderless()
        registered = sessions  # nodes are also silent if the store takes no writes
        sessions = _unresponsive(sessions) if leaderless else sessions
        counts, unroutable = store.job_counts(), with_needs(store, read_unroutable(store), sessions)
        fence = store.fence()
        running = store.jobs(JobState.RUNNING, None, RUNNING_MAX) if any(one.running for one in counts) else ()
        answers |= {boot_id: one.current(fence, running) for boot_id, one in stored.items()}
        found = status_of(
            mask_url(self.url),
            fence,
            sessions,
            counts,
            running,
            answers,
            unroutable,
            count_waiting(store, counts),
            hours=opening_hours.openings(store),
            stalls=read_stalls(store, keys=self._keys, sessions=registered, counts=counts, running=running),
        )
        if found.nodes and found.leader is None:
            with suppress(QueueError):  # the cluster backend is unavailable, which the nodes report
                found = replace(found, trouble=self.trouble())
        found = with_backlogs(with_warnings(found, store), store, counts, history, running)
        return with_summary(with_problems(found, store, runs, leaderless=leaderless), store)

    def living(self) -> tuple[SessionView, ...]:
        """Return the sessions of live nodes. If none answers and none leads, only those with a local process count."""
        live, known = self._live()
        is_answered = self._fresh_statuses(live, known) or self._ask_each(live, AskStatus(), known)
        return live if is_answered or not self._is_leaderless() else _unresponsive(live)

    def _fresh_statuses(self, views: Sequence[SessionView], known: Discovery) -> dict[str, StoredStatus]:
        """Return the stored statuses of the remote nodes whose heartbeats are on time, by boot id."""
        stored = read_statuses(self.store, known.remote(views), self._keys)
        return {boot_id: one for boot_id, one in stored.items() if one.is_fresh}

    def trouble(self) -> str:
        """Return a diagnosis and remedy if a node of another store leads the cluster backend, else an empty string.

        Raises:
            Unavailable: The store or the cluster backend can't be reached.
        """
        found = self._broadcasts.leader()
        if found is None:
            return ""
        term, leader = found
        sessions = self.store.sessions()
        # A copied database holds the original's last term until it expires. That is harmless.
        strangers = self.known(sessions).strangers if self._broadcasts.apart else ()
        of_another = foreign_leader.leads_another(term, self.store.fence(), sessions, strangers)
        return foreign_leader.describe(leader, place_option(self.cluster or self.url)) if of_another else ""

    def _is_leaderless(self) -> bool:
        """Return True if the cluster backend reports no leader."""
        with suppress(QueueError):
            return self._broadcasts.is_leaderless(self.store.fence().cluster_id)
        return False

    def events(
        self,
        *,
        follow: bool = False,
        actor: str = "",
        job: str = "",
        event: str = "",
        level: str = "debug",
        last: int = 100,
        missing: event_stream.Missing | None = None,
    ) -> Iterator[dict[str, Any]]:
        """Iterate over the log events of all nodes, starting with the retained ones in time order.

        Nodes on other machines are polled once a second.

        Args:
            follow: Keep yielding new events until the iterator is closed, also from nodes that join later.
            actor: Only events whose actor's name has this prefix.
            job: Only events of the job with this id.
            event: Only events whose name has this prefix.
            level: The lowest log level to include. Defaults to "debug".
            last: The maximum number of retained events. Defaults to 100.
            missing: Called with the name of each node that did not send its events in time, and the reason.

        Returns:
            An iterator with one dict per event.

        Raises:
            UsageError: The level is unknown, or `last` is negative.
            Unavailable: No node answers.
        """
        level_number(level)
        if last < 0:
            raise InvalidArgument(f"last must be 0 or more, not {last!r}")
        wanted = FollowEvents(actor, lookup_id(job), event, level, last, follow, parted=follow)
        sessions = self.live()
        if not sessions:
            raise Unavailable(f"no node of {mask_url(self.url)} runs; events are read from the nodes themselves")
        on_missing = missing or (lambda _node, _why: None)
        if follow:
            return iter(event_stream.Following(self.live, wanted, self._event_source, on_missing))
        return iter(event_stream.kept(sessions, wanted, self._event_source, on_missing))

    def _event_source(self, view: SessionView) -> event_stream.Source:
        """Open a source of the node's events. Raises Unavailable."""
        if self.known([view]).reaches(view):
            return SocketClient(view.info.socket)
        boot_id, store = view.info.boot_id, self.store
        stored = read_statuses(store, [view], self._keys).get(boot_id)
        # A stale status may mean that the store takes no writes, which a separate cluster backend does.
        if stored is None or (self._broadcasts.apart and not stored.is_fresh):
            return RemoteEvents(partial(self._broadcasts.ask, boot_id), boot_id, sealing_of(store))
        return RemoteEvents(partial(store_requests.ask, store, self._keys, view), boot_id, sealing_of(store))


def _unresponsive(silent: Sequence[SessionView]) -> tuple[SessionView, ...]:
    """Return the unresponsive nodes whose processes exist on this machine.

    Used when no node answers or leads: dead nodes keep their sessions until a leader ends them.
    """
    return tuple(view for view in silent if Processes().sees(view.info.boot_id))
