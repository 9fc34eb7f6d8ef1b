"""Which of several servers is to be asked: the one that has the data and takes writes, now."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from callboard.core.errors import StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from .address import RedisAddress

    Ask = Callable[[tuple[str, int], bytes], Any]
    """Ask a Sentinel for the primary of a service; raises StoreUnavailable."""

KNOWN_MAX: Final = 64


class PrimaryFinder:
    """Where the primary may be. With a Sentinel it says so, in a cluster any server does, else each is tried."""

    def __init__(self, address: RedisAddress, ask: Ask) -> None:
        """Know what the address names.

        Args:
            address: its servers, or its Sentinels.
            ask: asks one of the Sentinels.
        """
        self._address = address
        self._ask = ask
        self._known = list(address.servers)

    @property
    def several(self) -> bool:
        """Whether the one that is found has to be asked whether it is the primary."""
        return len(self._known) > 1 or bool(self._address.service)

    def __iter__(self) -> Iterator[tuple[str, int]]:
        """Return where to look, the likeliest first."""
        return self._primaries() if self._address.service else iter(tuple(self._known))

    def prefer(self, place: tuple[str, int]) -> None:
        """It is there, or a server of the cluster has sent us there."""
        if self._address.service or self._known[0] == place:
            return
        self._known = [place, *(known for known in self._known if known != place)][:KNOWN_MAX]

    def _primaries(self) -> Iterator[tuple[str, int]]:
        last: StoreUnavailable | None = None
        told = False
        for sentinel in tuple(self._known):
            try:
                found = self._ask(sentinel, self._address.service.encode())
            except StoreUnavailable as error:
                last = error
                continue
            self._known.sort(key=lambda known, first=sentinel: known != first)  # type: ignore[misc]  # which answered
            if found:
                told = True
                yield bytes(found[0]).decode(), int(found[1])
        if not told:
            raise last or StoreUnavailable(f"job store {self._address.shown}: its Sentinels know no primary "
                                           f"{self._address.service!r}; look at the name in their configuration")
