"""The client through which programs and the command line inspect and control a cluster."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final, Self

from callboard.actors.admin.commands import execute
from callboard.backends.forks import ProcessLock
from callboard.client.commands import ClientCommands
from callboard.client.monitoring import ClientMonitoring
from callboard.client.push_messages import can_travel, send_jobs
from callboard.client.pushes import ClientPushes
from callboard.config.addresses import mask_url
from callboard.config.environment_keys import CLUSTER_KEY, secret_of_environment
from callboard.config.local_defaults import checked_addresses
from callboard.config.settings import DEFAULT_STORE, Unnamed
from callboard.connections.state import process
from callboard.control.broadcast_client import BroadcastClient
from callboard.control.commands import AdminCommands, this_user
from callboard.control.socket_client import ASK_S, SocketClient
from callboard.core.cluster.command_check import check_command
from callboard.core.cluster.command_targets import missing_target, target_of
from callboard.core.cluster.envelope import ClusterKeys
from callboard.core.errors import InvalidArgument, Unavailable
from callboard.core.messages import (
    ADMIN_COMMANDS,
    CLIENT_MESSAGES,
    Message,
    PushJobs,
)
from callboard.core.storage.ids import flow_of
from callboard.core.storage.payload_keys import sealing_of
from callboard.core.storage.push_errors import may_be_pushed
from callboard.queue.unnamed_store import check_push

if TYPE_CHECKING:
    from types import TracebackType

    from callboard.queue import Queue

__all__ = ["Client", "DispatcherHandle"]

_LOG: Final = logging.getLogger("callboard.orders")
_MEMORY: Final = "memory://"


def send_event(
    queue: Queue, job_id: str, name: str, value: object, by: str = "", *, exclusive: bool = False, reason: str = ""
) -> bool:
    """Send an event as `Queue.send` does, and log the sender."""
    sent = queue.send(job_id, name, value, exclusive=exclusive, by=by or this_user(), reason=reason)
    if sent:
        _LOG.info("event sent: %r to job %s, by %s", name, job_id if exclusive else flow_of(job_id), by or this_user())
    return sent


def post_message(queue: Queue, job_id: str, value: object, post_id: str | None) -> str:
    """Post a message as `Queue.post` does, and log the sender."""
    reader = queue.post(job_id, value, id=post_id)
    _LOG.info("message posted to job %s, by %s", reader, this_user())
    return reader


class Client(ClientPushes, ClientCommands, ClientMonitoring):
    """A thread-safe client for admin commands and monitoring. Also a context manager.

    It reaches nodes by their control sockets, or else through the cluster backend. Admin commands are stored, so they
    need no running node, survive restarts and apply to nodes that join later. Every method that uses the store raises
    `StoreUnavailable` if that can't be reached.

    Args:
        store: The store's address. Defaults to the store that `function.push` uses: that of `testing.as_default`,
            `configure` or Django's settings, else that of the environment or this folder's settings.
        cluster: The cluster backend's address, if it is not the store's own database.
        cluster_key: The key of the nodes' messages, if they use one. Defaults to `CALLBOARD_CLUSTER_KEY`.
        by: The author recorded with each admin command. Defaults to this process's `user@host`.

    Raises:
        UsageError: An address or the key is invalid.

    Example:
        >>> with callboard.Client() as client:
        ...     client.pause("emails")
        ...     client.status().paused
        ('emails',)
    """

    def __init__(
        self, store: str = DEFAULT_STORE, cluster: str | None = None, *, cluster_key: str | None = None, by: str = ""
    ) -> None:
        """Validate the addresses. The store and the cluster backend are opened on first use."""
        self._given = self._initial = checked_addresses(store, cluster)
        self._keys = ClusterKeys.of(secret_of_environment(CLUSTER_KEY) if cluster_key is None else cluster_key)
        self._follows_default = self._is_unnamed = isinstance(store, Unnamed)
        self._to_nobody = BroadcastClient(_MEMORY, self._keys, _MEMORY)
        self._commands = AdminCommands(lambda: self.store, lambda: self._broadcasts)
        self._by = by
        self.dispatcher = DispatcherHandle(self)
        self._lock = ProcessLock()
        # A framework's settings may not be ready while modules are imported, and a test needs no address.
        deferred = self._follows_default and (process.source() is not None or self._tested is not None)
        self._resolved = None if deferred else self._resolve(None)

    def close(self) -> None:
        """Close the connection to the cluster backend. The store's connections stay open: the process shares them."""
        if (target := self._resolved) is not None:
            target.queue = None
            target.broadcasts.close()
        self._to_nobody.close()

    def __enter__(self) -> Self:
        """Return the client."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close the client."""
        self.close()

    def __repr__(self) -> str:
        """Show the address without its password."""
        return f"<Client of {mask_url(self.url)}>"


class DispatcherHandle:
    """A handle for sending `callboard.messages` to the Dispatcher actor of the leader or another reachable node."""

    def __init__(self, client: Client) -> None:
        """Keep the client. A node is chosen for each message."""
        self._client = client

    def tell(self, message: Message) -> None:
        """Send a message without waiting for a reply. Use `ask` to learn the outcome.

        If no node's socket is reachable, this process applies the message to the store. Raises as `ask`, except that a
        node's refusal is not reported.

        Args:
            message: A message from `callboard.messages`.
        """
        if isinstance(message, PushJobs) and not can_travel(message):
            send_jobs(self._client.queue, message.jobs, self.tell)
            return
        self._check(message)
        for view in self._client.reachable():
            try:
                with SocketClient(view.info.socket) as client:
                    client.tell(message)
            except Unavailable:
                continue
            return
        if isinstance(message, ADMIN_COMMANDS):
            self._client.order(message)
        else:
            execute(self._client.store, message)

    def ask(self, message: Message, timeout: float = ASK_S) -> Message:
        """Send a message and return the reply. The leader's node is tried first, then others.

        Args:
            message: A message from `callboard.messages`. Up to 62 KiB if it must go through the cluster backend.
            timeout: Seconds to wait for a node's reply. Defaults to 10.

        Raises:
            InvalidArgument: A dispatcher does not accept this message, or a value is out of range.
            Unavailable: No node can be reached, or none replied in time.
            PushOutcomeUnknown: The jobs of a `PushJobs` may have been written. Records keep their ids, so it is safe
                to send those again. Push other jobs again with the ids in `error.job_ids`.
            QueueError: The message was refused. The subclass gives the reason.
        """
        if isinstance(message, PushJobs) and not can_travel(message):
            return send_jobs(self._client.queue, message.jobs, lambda records: self.ask(records, timeout))
        self._check(message)
        if isinstance(message, PushJobs) and not self._client.reachable() and sealing_of(self._client.store):
            return execute(self._client.store, message)  # the cluster backend would see the payload unencrypted
        last: Unavailable | None = None
        for view, share in self._client._candidates():  # noqa: SLF001  # pyright: ignore[reportPrivateUsage] - a part of the client
            try:
                return self._client.ask_node(view, message, timeout * share)
            except Unavailable as error:
                last = error
        if isinstance(message, PushJobs) and message.jobs and last is not None:
            raise may_be_pushed(last, tuple(job.id for job in message.jobs)) from last
        raise Unavailable(
            f"no node of {mask_url(self._client.url)} can be asked{'' if last is None else f': {last.message}'}",
            cause=last,
        )

    def _check(self, message: Message) -> None:
        if not isinstance(message, CLIENT_MESSAGES):
            raise InvalidArgument(
                f"{type(message).__name__} is not a message for a dispatcher; callboard.messages has "
                f"{', '.join(kind.__name__ for kind in CLIENT_MESSAGES)}"
            )
        check_command(message)
        if isinstance(message, PushJobs):
            check_push(self._client.queue)
        if (target := target_of(message)) is not None:
            live = self._client.store.sessions()
            if live and (note := missing_target(live, *target)):
                _LOG.warning("%s", note)
