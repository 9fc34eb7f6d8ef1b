"""Credential rotation: an address that came from a file is reread when a connection attempt fails.

A password may be changed on the server and in the file in either order. Open connections keep working. The next one is
refused, and then finds the new password in the file. Only the credentials are taken from it, because another location
would be another store.
"""

from __future__ import annotations

import logging
import re
import time
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.backends.forks import ProcessLock, notice_fork
from callboard.core.definitions.retry import next_pause_s
from callboard.core.errors import QueueError

if TYPE_CHECKING:
    from collections.abc import Callable

_HEAD: Final = re.compile(r"([^/]*//)(?:([^/@]*)@)?([^/?#]*)")
"""Matches an address's scheme, credentials and hosts."""
_REST_MIN_S: Final = 0.5
_REST_MAX_S: Final = 10.0
"""The backoff range for refused credentials. Servers lock out users and hosts that try too often."""
_LOG: Final = logging.getLogger(__name__)


class File(NamedTuple):
    """The file from which an address was read.

    Attributes:
        name: The name shown in messages.
        read: Returns the current address. Raises QueueError.
    """

    name: str
    read: Callable[[], str]


_files: Final[dict[str, File]] = {}
"""Files by address prefix, including credentials. Old prefixes stay for users that started with them."""


def came_from(address: str, name: str, read: Callable[[], str]) -> None:
    """Remember which file an address was read from."""
    _files[_head(address)] = File(name, read)


def file_of(address: str) -> str:
    """Return the name of the file that an address was read from, or an empty string."""
    known = _files.get(_head(address))
    return "" if known is None else known.name


def is_same_login(one: str, other: str) -> bool:
    """Return True if two addresses have the same credentials and servers."""
    return _head(one) == _head(other)


def _head(address: str) -> str:
    found = _HEAD.match(address)
    return found[0] if found else address


class Login:
    """The current credentials of one address, shared by all its connections.

    Attributes:
        address: The address with the current credentials.
    """

    def __init__(
        self,
        address: str,
        is_refusal: Callable[[Exception], bool] = lambda _error: False,
        renewed: Callable[[str], None] = lambda _address: None,
    ) -> None:
        """Track an address, without reading its file yet.

        Args:
            address: The initial address.
            is_refusal: Returns True if a connection error is an authentication failure.
            renewed: Called with an address that has new credentials, before it is used.
        """
        self.address = address
        self._is_refusal = is_refusal
        self._renewed = renewed
        self._lock = ProcessLock()
        self._refused: Exception | None = None
        self._rest_s = _REST_MIN_S
        self._until_s = 0.0
        self._warned = ""

    def connect[T](self, make: Callable[[], T]) -> T:
        """Connect with the current `address`. If that fails and the file has new credentials, try once more.

        During the backoff after a refusal, the same error is raised again without contacting the server.
        """
        notice_fork()
        used = self.address
        if self._refused is not None and time.monotonic() < self._until_s and not self.has_newer(used):
            raise self._refused.with_traceback(None)
        used = self.address
        try:
            made = make()
        except Exception as error:
            if not self.has_newer(used):
                self._record_failure(error)
                raise
        else:
            self._refused = None
            return made
        try:
            made = make()
        except Exception as error:
            self._record_failure(error)
            raise
        self._refused = None
        return made

    def has_newer(self, used: str) -> bool:
        """Return True if there are newer credentials than `used`, found by another thread or now in the file.

        An unreadable or half-written file counts as unchanged, and is read again at the next failure.
        """
        with self._lock():
            if self.address != used:
                return True
            file = _files.get(_head(used))
            if file is None:
                return False
            try:
                found, before = _HEAD.match(file.read()), _HEAD.match(used)
            except QueueError as error:
                self._warn(f"a login can't be read again: {error.message}")
                return False
            if found is None or before is None or found[2] == before[2]:
                return False
            if (found[1], found[3]) != (before[1], before[3]):
                self._warn(f"{file.name} names another server now: that counts from the next start on")
                return False
            now = found[0] + used[before.end() :]
            _files[_head(now)] = file
            self._renewed(now)
            self.address = now
        _LOG.info("the login of %s has changed, and was read again", file.name)
        return True

    def _warn(self, what: str) -> None:
        """Log a warning unless it repeats the last one."""
        if what != self._warned:
            self._warned = what
            _LOG.warning("%s", what)

    def _record_failure(self, error: Exception) -> None:
        """Back off after an authentication failure, and log once which file has the credentials."""
        if not self._is_refusal(error):
            return
        if self._refused is None:
            self._rest_s = _REST_MIN_S
            if file := file_of(self.address):
                _LOG.warning("the login in %s is refused: %s; it is read again until it is accepted", file, error)
        elif time.monotonic() < self._until_s:  # threads that were refused together count once
            return
        self._refused, self._until_s = error, time.monotonic() + self._rest_s
        self._rest_s = next_pause_s(self._rest_s, _REST_MIN_S, _REST_MAX_S)
