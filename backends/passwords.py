"""Passwords that a function returns for each new connection, such as a provider's short-lived tokens."""

from __future__ import annotations

import time
from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.interpreter.import_locks import waits_for_our_import
from callboard.backends.locks import new_lock
from callboard.backends.threads import PASSWORD_CALL, started
from callboard.core.errors import StoreUnavailable

if TYPE_CHECKING:
    import threading
    from collections.abc import Callable

TIMEOUT_S: Final = 10.0
HUNG_MAX: Final = 16
"""The most calls that are left hanging. Python can't end their threads."""
_ERROR_CHARS: Final = 300
_IMPORT_CHECK_S: Final = 0.1
_OF_ACCOUNT: Final = frozenset({"user", "username", "host", "hostaddr", "port", "service", "socket", "unix_socket"})


class _Call:
    """One call of a function, on a thread of its own."""

    def __init__(self, function: Callable[[], object]) -> None:
        self.end_s = time.monotonic() + TIMEOUT_S
        self.outcome: object = None
        self.thread: threading.Thread | None = None
        try:
            self.thread = started(partial(self._run, function), PASSWORD_CALL)
        except RuntimeError:  # out of threads, or in an `atexit` handler
            self._run(function)

    @property
    def is_running(self) -> bool:
        return self.thread is not None and self.thread.is_alive()

    def wait(self) -> bool:
        """Wait until the call ends or times out. Return False, sooner, if it can't end while this thread waits."""
        while self.thread is not None and self.is_running and (left_s := self.end_s - time.monotonic()) > 0:
            self.thread.join(min(left_s, _IMPORT_CHECK_S))
            if waits_for_our_import(self.thread):
                return False
        return True

    def _run(self, function: Callable[[], object]) -> None:
        self.outcome = _outcome_of(function)


def _outcome_of(function: Callable[[], object]) -> object:
    try:
        return function()
    except BaseException as error:  # noqa: BLE001 - the callers report it, a `sys.exit` too
        return error


class PasswordFunction:
    """A user's function that returns a secret, with a timeout. Callers that come during a call share its result."""

    def __init__(self, name: str, function: Callable[[], object], passes: tuple[type[Exception], ...] = ()) -> None:
        """Wrap a function. Errors call it `name`, except for those in `passes`, which are raised as they are."""
        self._passes = passes
        self.name = name
        self._function = function
        self._last = ""
        self.after_fork()
        renew_in_children(self)

    def after_fork(self) -> None:
        """Forget the parent's calls."""
        self._lock = new_lock()
        self._calls: list[_Call] = []

    def __call__(self) -> str:
        """Return the secret. Raises StoreUnavailable, whose message never has it."""
        notice_fork()
        with self._lock:
            calls = [call for call in self._calls if call.is_running]
            if not calls or (time.monotonic() >= calls[-1].end_s and len(calls) < HUNG_MAX):
                calls.append(_Call(self._function))
            self._calls = calls
        call = calls[-1]
        if not call.wait():  # it imports the module that is connecting, which only this thread can do
            found = _outcome_of(self._function)
        elif call.is_running:
            raise self._error(f"has not returned within {TIMEOUT_S:g} s: give its requests a timeout")
        else:
            found = call.outcome
        if isinstance(found, self._passes):
            raise found
        if isinstance(found, BaseException):  # not chained: error trackers would show the variables in its frames
            text = str(found).replace(self._last, "***") if self._last else str(found)
            raise self._error(f"raised {type(found).__name__}: {' '.join(text.split())[:_ERROR_CHARS]}")
        if not isinstance(found, str):
            raise self._error(f"must return a str, not {type(found).__name__}")
        secret = found.rstrip("\r\n")
        if not secret or not secret.isprintable():
            raise self._error("must return one line of text that is not empty")
        self._last = secret
        return secret

    def _error(self, what: str) -> StoreUnavailable:
        return StoreUnavailable(f"the password function {self.name} {what}")


_functions: Final[dict[str, PasswordFunction]] = {}


def account_of(address: str) -> str:
    """Return the user and the servers of an address. A password is sent to no others."""
    base, _, query = address.partition("://")[2].partition("?")
    authority, _, path = base.partition("/")
    login, _, hosts = authority.rpartition("@")
    options = sorted(one for one in query.split("&") if one.partition("=")[0] in _OF_ACCOUNT)
    return " ".join([_service_of(address), login.partition(":")[0], hosts or path, *options])


def _service_of(address: str) -> str:
    scheme = address.partition(":")[0]
    return {"postgres": "postgresql", "mariadb": "mysql"}.get(scheme, scheme)


def register(address: str, function: PasswordFunction) -> None:
    """Take this account's password from a function, wherever its address is opened from now on."""
    _functions[account_of(address)] = function


def function_of(address: str) -> PasswordFunction | None:
    """Return the function that is registered for an address's account."""
    return _functions.get(account_of(address))
