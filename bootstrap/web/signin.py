"""Password sign-in for `callboard web`, and its signed session cookies.

Any dashboard with the same users file can verify them, so replicas can run side by side.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import secrets
import threading
import time
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import parse_qsl, urlencode

from starlette.concurrency import run_in_threadpool

from callboard.web.users import is_password

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

    from starlette.requests import Request

    from callboard.web.page_context import Links
    from callboard.web.users import Users

COOKIE: Final = "callboard_session"
SESSION_S: Final = 12 * 3_600
ENDED_MAX: Final = 100_000
AT_ONCE: Final = 4
WRONG_S: Final = 1.0
"""Concurrent password checks and the delay after a wrong one. Together they allow a few guesses a second in all."""
_CONTEXT: Final = b"callboard session\0"
_PARTS: Final = 4


class Session(NamedTuple):
    """A signed-in user's session.

    Attributes:
        name: The user's name.
        until_s: The expiry time, in epoch seconds.
        mark: A unique id.
    """

    name: str
    until_s: int
    mark: str


def key_of(name: str, hashed: str, secret: str) -> bytes:
    """Derive a user's signing key. It depends on the password, so changing that ends their sessions.

    Args:
        name: The user's name.
        hashed: The password hash, which the users file keeps secret.
        secret: The cluster key, if any. With it, the file alone is not enough to forge a session.
    """
    return hmac.digest(secret.encode(), _CONTEXT + f"{name} {hashed}".encode(), "sha256")


def sealed(session: Session, key: bytes) -> str:
    """Return the signed cookie value."""
    text = f"{session.name.encode().hex()}.{session.until_s}.{session.mark}"
    return f"{text}.{_mac(key, text)}"


def opened(cookie: str, keys: Callable[[str], Sequence[bytes]], now_s: float) -> Session | None:
    """Verify a cookie and return its session, or None if it is expired or invalid.

    Args:
        cookie: The untrusted value from the browser.
        keys: Returns a user's signing keys, or none for an unknown user.
        now_s: The time, in epoch seconds.
    """
    parts = cookie.split(".")
    try:
        name, until_s, mark = bytes.fromhex(parts[0]).decode(), int(parts[1]), parts[2]
    except ValueError, IndexError:
        return None
    text = cookie.rpartition(".")[0]
    signed = len(parts) == _PARTS and any(
        hmac.compare_digest(_mac(key, text).encode(), parts[3].encode()) for key in keys(name)
    )
    return Session(name, until_s, mark) if signed and until_s > now_s else None


def _mac(key: bytes, text: str) -> str:
    return hmac.new(key, text.encode(), hashlib.sha256).hexdigest()


class Passwords:
    """Password sessions, valid for twelve hours on any dashboard with the same users."""

    def __init__(self, users: Users, keys: Sequence[str] = ("",)) -> None:
        """Use the cluster's `keys`: the first signs, and any of them verifies."""
        self._users = users
        self._secrets = keys
        self._lock = threading.Lock()
        self._ended: dict[str, int] = {}
        self._attempts = asyncio.Semaphore(AT_ONCE)

    def who(self, request: Request) -> tuple[str, str] | None:
        """Return the signed-in user's name and current role, or None."""
        sessions = self._sessions(request).values()
        newest = max(sessions, key=lambda session: session.until_s, default=None)
        account = None if newest is None else self._users.find(newest.name)
        return None if account is None else (account.person.name, account.person.role.name.lower())

    async def begin(self, name: str, password: str) -> tuple[str, str] | None:
        """Sign in and return the cookie's name and value, or None if the credentials are wrong."""
        async with self._attempts:
            account = await run_in_threadpool(self._users.find, name)
            hashed = "" if account is None else account.hashed
            if not await run_in_threadpool(is_password, password, hashed):
                await asyncio.sleep(WRONG_S)
                return None
        name = name if account is None else account.person.name  # as spelled in the file
        key = key_of(name, hashed, self._secrets[0])
        session = Session(name, int(time.time()) + SESSION_S, secrets.token_hex(16))
        # Dashboards on different ports of one host receive each other's cookies, so the names must differ.
        return f"{COOKIE}_{hashlib.sha256(key).hexdigest()[:8]}", sealed(session, key)

    def end(self, request: Request) -> list[str]:
        """Sign out, and return the names of the cookies to delete."""
        found = self._sessions(request)
        now_s = time.time()
        with self._lock:
            ended = {mark: until_s for mark, until_s in self._ended.items() if until_s > now_s}
            ended |= {session.mark: session.until_s for session in found.values()}
            self._ended = dict([*ended.items()][-ENDED_MAX:])
        return list(found)

    def _sessions(self, request: Request) -> dict[str, Session]:
        """Return the valid sessions by cookie name."""
        now_s = time.time()
        sessions = {
            name: opened(value, self._keys, now_s) for name, value in request.cookies.items() if name.startswith(COOKIE)
        }
        return {
            name: session
            for name, session in sessions.items()
            if session is not None and session.mark not in self._ended
        }

    def _keys(self, name: str) -> list[bytes]:
        """Return a user's signing keys. A user without a password gets none: anyone could derive them."""
        account = self._users.find(name)
        if account is None or not account.hashed:
            return []
        return [key_of(name, account.hashed, secret) for secret in self._secrets]


def asked_for(page: str, query: Mapping[str, str]) -> dict[str, str]:
    """Return the sign-in page's query that remembers the requested page. It is empty for the home page."""
    return {"to": f"{page}?{urlencode(query)}" if query else page} if page or query else {}


def goes_on(to: Links, target: str, pages: Collection[str]) -> str:
    """Return the redirect target after sign-in. It is always a dashboard page, whatever `target` contains."""
    page, _, query = target.partition("?")
    return to.page(page, **dict(parse_qsl(query, keep_blank_values=True))) if page in pages else to.page("")
