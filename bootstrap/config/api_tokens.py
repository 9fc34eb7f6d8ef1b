"""Creation of tokens and links. It needs the key, but no store and no web server."""

from __future__ import annotations

import re
import time
from typing import TYPE_CHECKING, Final

from callboard.config.environment_keys import API_KEY, API_URL, secret_of_environment, text_of_environment
from callboard.core.checks import flag, name_of, seconds, text
from callboard.core.errors import InvalidArgument, UsageError
from callboard.core.grants import LINK_MAX_S, ApiKeys, ApiToken, Link
from callboard.core.kv.values import LIST_NAME_MAX
from callboard.core.storage.key_spec import KEY_MAX

if TYPE_CHECKING:
    from collections.abc import Iterable
    from datetime import timedelta

TOKEN_TTL_S: Final = 90 * 86_400
_BASE_URL: Final = re.compile(r"(https?://[^/?#\s]+|/)[^?#\s]*")


def now_ms() -> int:
    """Return this machine's time, by which tokens and links expire."""
    return time.time_ns() // 1_000_000


def api_keys() -> ApiKeys:
    """Return the environment's keys. Raises UsageError."""
    if not (key := secret_of_environment(API_KEY)):
        raise UsageError(
            f"the HTTP API, its tokens and its links need a key: set {API_KEY} or {API_KEY}_FILE; make "
            "one with `python -c 'import secrets; print(secrets.token_hex(32))'`"
        )
    return ApiKeys(key)


def base_url() -> str | None:
    """Return the API's public address without a trailing slash, or None if it is not set. Raises InvalidArgument."""
    if not (url := text_of_environment(API_URL)):
        return None
    if not _BASE_URL.fullmatch(url):
        raise InvalidArgument(f"{API_URL} must be a URL such as https://example.org/api, or a path such as /api")
    return url.rstrip("/")


def make_token(  # noqa: PLR0913 - one for each flag
    name: str,
    *,
    push: Iterable[str] = (),
    jobs: Iterable[str] = (),
    read: bool = False,
    send: Iterable[str] = (),
    cancel: bool = False,
    tenant: str | None = None,
    expires_s: float = TOKEN_TTL_S,
    ids: Iterable[str] = (),
    reschedule: bool = False,
) -> str:
    """Return a signed token, as `callboard api token` prints it. Raises UsageError."""
    issued_ms = now_ms()
    token = ApiToken(
        issued_ms,
        issued_ms + round(seconds(expires_s, "--expires") * 1000),
        read,
        _patterns(send, "--send"),
        cancel,
        name_of(name, "a token's name"),
        _patterns(push, "--push"),
        _patterns(jobs, "--job"),
        None if tenant is None else text(tenant, "--tenant", KEY_MAX),
        _patterns(ids, "--id"),
        reschedule,
    )
    if token.ids and tenant is not None:
        raise InvalidArgument("a tenant's token chooses no ids: leave out --id or --tenant")
    if not token.push and not (token.jobs and (read or token.send or cancel or reschedule)):
        raise InvalidArgument(
            "this token would permit nothing: give --push NAME, or --job NAME with --read, --send, --cancel or "
            "--reschedule"
        )
    return api_keys().sign(token)


def make_link(
    job_id: str, *, read: bool, send: str | Iterable[str] | None, cancel: bool, expires: float | timedelta, by: str = ""
) -> str:
    """Return a signed URL for one job. See `Queue.link`."""
    issued_ms, expires_s = now_ms(), seconds(expires, "expires")
    if not 0 < expires_s <= LINK_MAX_S:
        raise InvalidArgument(f"expires must be over 0 and at most {LINK_MAX_S:,} seconds (30 days), not {expires!r}")
    link = Link(
        issued_ms,
        issued_ms + round(expires_s * 1000),
        flag(read, "read"),
        _patterns(send, "send"),
        flag(cancel, "cancel"),
        text(job_id, "a job's id", LIST_NAME_MAX),
        text(by, "by") if by else "",
    )
    if not (read or link.send or cancel):
        raise InvalidArgument("this link would permit nothing: give read=True, send=NAME or cancel=True")
    signed, base = api_keys().sign(link), base_url()
    if base is None:
        raise UsageError(
            f"a link needs the address at which its users reach the HTTP API: set {API_URL}, for example "
            "to https://example.org/api or http://127.0.0.1:8766"
        )
    return f"{base}/v1/links/{signed}"


def _patterns(given: str | Iterable[str] | None, what: str) -> tuple[str, ...]:
    if given is None:
        return ()
    return tuple(text(one, what) for one in ([given] if isinstance(given, str | bool) else given))
