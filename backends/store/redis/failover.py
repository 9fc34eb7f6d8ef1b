"""The search for the primary: among the servers of an address, or by its Sentinels."""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.backends.forks import ProcessLock
from callboard.backends.store.primaries import order_of
from callboard.core.errors import StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from .address import RedisAddress

Server = tuple[str, int]
_LOG: Final = logging.getLogger(__name__)
TRUST_S: Final = 0.25
"""The age of a Sentinel's answer from which a call asks again. A deposed primary takes writes for ten more seconds."""
_ANSWER_S: Final = 0.25
"""The timeout of that question, plus twice what the last one took."""
_SILENT_S: Final = 5.0
"""The pause after no Sentinel has answered it. The primary works without them."""


class _View(NamedTuple):
    """What one Sentinel knows. The one that leads a failover shows the old primary until the end of it."""

    epoch: int
    is_failing_over: bool
    primary: Server


class PrimaryFinder:
    """The candidates for the primary. A Sentinel or a cluster redirect names it; otherwise each server is tried.

    Attributes:
        on_moved: Called when the Sentinels name another primary.
    """

    def __init__(self, address: RedisAddress, ask: Callable[[Server, bytes, float | None], Any]) -> None:
        """Start with the servers in the address.

        Args:
            address: The address of the servers or their Sentinels.
            ask: Sends a Sentinel a subcommand, with the given timeout or the usual one. It raises StoreUnavailable.
        """
        self._address = address
        self._ask = ask
        self._order = order_of(address.servers)
        self._named: Server | None = None
        self._trusted_until_s = self._took_s = 0.0
        self._is_silent = False
        self.on_moved: Callable[[], None] = lambda: None
        self._asking = ProcessLock()

    @property
    def several(self) -> bool:
        """True if a candidate's role must be checked."""
        return len(self._order.servers) > 1 or bool(self._address.service)

    def __iter__(self) -> Iterator[Server]:
        """Return the candidates, the likeliest first."""
        return self._from_sentinels() if self._address.service else iter(self._order.servers)

    def prefer(self, server: Server) -> None:
        """Try this server first: it is the primary, or the target of a cluster redirect."""
        if not self._address.service:
            self._order.prefer(server)

    def named(self) -> Server | None:
        """Return the primary by a Sentinel's recent answer or, while none answers, by the last one."""
        with self._asking():
            if time.monotonic() >= self._trusted_until_s:
                try:
                    next(self._primaries(_ANSWER_S + 2 * self._took_s))
                except StoreUnavailable as error:
                    if not self._is_silent:
                        _LOG.warning("no Sentinel answers, so a failover would be noticed late: %s", error)
                    # One miss may be a stall of this process.
                    self._trusted_until_s = time.monotonic() + (_SILENT_S if self._is_silent else TRUST_S)
                    self._is_silent = True
            return self._named

    def is_deposed(self, server: Server | None) -> bool:
        """See `RedisClient.is_deposed`. All Sentinels are asked, since at first only one knows of a failover."""
        server = server or self._named
        views = list(self._views()) if self._address.service else []
        if any(view.is_failing_over and view.primary == server for view in views):
            return True
        newest = max(views, default=None)
        return newest is not None and not newest.is_failing_over and newest.primary != server

    def _views(self) -> Iterator[_View]:
        for sentinel in self._order.servers:
            try:
                reply = self._ask(sentinel, b"MASTER", _ANSWER_S + 2 * self._took_s)
            except StoreUnavailable as error:  # the primary works without it
                _LOG.debug("a Sentinel does not say whether a failover is under way: %s", error)
                continue
            fields = dict(zip(reply[::2], reply[1::2], strict=False))
            primary = bytes(fields[b"ip"]).decode(), int(fields[b"port"])
            yield _View(int(fields[b"config-epoch"]), b"failover_in_progress" in fields[b"flags"], primary)

    def _from_sentinels(self) -> Iterator[Server]:
        """Ask each Sentinel briefly first, so that a silent one does not hold up the others."""
        if len(self._order.servers) > 1:
            with suppress(StoreUnavailable):  # all may be slow: they are asked again, with the usual timeout
                yield from self._primaries(_ANSWER_S + 2 * self._took_s)
                return
        yield from self._primaries(None)

    def _primaries(self, timeout_s: float | None) -> Iterator[Server]:
        last: StoreUnavailable | None = None
        answered = False
        for sentinel in self._order.servers:
            asked_s = time.monotonic()
            try:
                found = self._ask(sentinel, b"GET-MASTER-ADDR-BY-NAME", timeout_s)
            except StoreUnavailable as error:
                last = error
                continue
            if found:
                answered, primary = True, (bytes(found[0]).decode(), int(found[1]))
                self._order.prefer(sentinel)
                self._record(primary, time.monotonic() - asked_s)
                yield primary
        if not answered:
            raise last or StoreUnavailable(
                f"job store {self._address.shown}: its Sentinels know no primary "
                f"{self._address.service!r}; check the name in their configuration"
            )

    def _record(self, primary: Server, took_s: float) -> None:
        before, self._named = self._named, primary
        self._took_s, self._trusted_until_s, self._is_silent = took_s, time.monotonic() + TRUST_S, False
        if before not in {None, primary}:
            self.on_moved()
