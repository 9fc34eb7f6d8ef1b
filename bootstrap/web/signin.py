"""Signing in to `callboard web` by a password, on a page of its own."""

from __future__ import annotations

import asyncio
import hashlib
import secrets
import threading
import time
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qsl, urlencode

from starlette.concurrency import run_in_threadpool

from callboard.web.sessions import Session, key_of, opened, sealed
from callboard.web.users import is_password

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from starlette.requests import Request

    from callboard.web.page_context import Links
    from callboard.web.users import Users

COOKIE: Final = "callboard_session"
SESSION_S: Final = 12 * 3_600
ENDED_MAX: Final = 100_000
AT_ONCE: Final = 4
WRONG_S: Final = 1.0
"""So many passwords are looked at side by side, and a wrong one takes a second: some guesses a second, whoever asks."""


class Passwords:
    """People who signed in, here or at another board with the same users; they do so again after twelve hours."""

    def __init__(self, people: Users, keys: Sequence[str] = ("",)) -> None:
        """`keys`: what the cluster's members share beside the users: the first signs, each verifies."""
        self._people = people
        self._secrets = keys
        self._lock = threading.Lock()
        self._ended: dict[str, int] = {}
        self._turns = asyncio.Semaphore(AT_ONCE)

    def who(self, request: Request) -> tuple[str, str] | None:
        """The user of a request's cookies, as the file has him now."""
        going_on = self._sessions(request).values()
        newest = max(going_on, key=lambda session: session.until_s, default=None)
        account = None if newest is None else self._people.find(newest.name)
        return None if account is None else (account.person.name, account.person.role.name.lower())

    async def begin(self, name: str, password: str) -> tuple[str, str] | None:
        """Name and value of a cookie for who signed in; None where name and password do not belong together."""
        async with self._turns:
            account = await run_in_threadpool(self._people.find, name)
            hashed = "" if account is None else account.hashed
            if not await run_in_threadpool(is_password, password, hashed):
                await asyncio.sleep(WRONG_S)
                return None
        name = name if account is None else account.person.name  # as the file writes it
        key = key_of(name, hashed, self._secrets[0])
        session = Session(name, int(time.time()) + SESSION_S, secrets.token_hex(16))
        # Boards on two ports of one host get each other's cookies, so each has a name of its own for them.
        return f"{COOKIE}_{hashlib.sha256(key).hexdigest()[:8]}", sealed(session, key)

    def end(self, request: Request) -> list[str]:
        """Sign out. Returns the names of the cookies that the browser need not keep."""
        found = self._sessions(request)
        now_s = time.time()
        with self._lock:
            ended = {mark: until_s for mark, until_s in self._ended.items() if until_s > now_s}
            ended |= {session.mark: session.until_s for session in found.values()}
            self._ended = dict([*ended.items()][-ENDED_MAX:])
        return list(found)

    def _sessions(self, request: Request) -> dict[str, Session]:
        """Those that go on, by their cookies' names."""
        now_s = time.time()
        told = {name: opened(value, self._keys, now_s) for name, value in request.cookies.items()
                if name.startswith(COOKIE)}
        return {name: session for name, session in told.items()
                if session is not None and session.mark not in self._ended}

    def _keys(self, name: str) -> list[bytes]:
        """A user's. Who has no password in the file has none: anybody could make it."""
        account = self._people.find(name)
        if account is None or not account.hashed:
            return []
        return [key_of(name, account.hashed, secret) for secret in self._secrets]


def asked_for(page: str, query: Mapping[str, str]) -> dict[str, str]:
    """What the page for signing in has to know of the one that somebody wanted to see; nothing for the first one."""
    return {"to": f"{page}?{urlencode(query)}" if query else page} if page or query else {}


def goes_on(to: Links, place: str, pages: Collection[str]) -> str:
    """The page where somebody goes on who signed in: one of ours, whatever the text says."""
    page, _, query = place.partition("?")
    return to.page(page, **dict(parse_qsl(query, keep_blank_values=True))) if page in pages else to.page("")
