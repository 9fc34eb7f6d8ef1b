"""Tokens and links of the HTTP API: what each permits, and how it is signed."""

from __future__ import annotations

import hmac
import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Final

import msgspec

from callboard.core.errors import InvalidArgument
from callboard.core.storage.payload_keys import key_bytes

if TYPE_CHECKING:
    from collections.abc import Iterable

LINK_MAX_S: Final = 30 * 86_400
SKEW_MS: Final = 60_000
"""Tolerance between the store's clock and the clock of the program that makes a link."""
SIGNED_MAX_CHARS: Final = 4_000
"""Proxies refuse request lines and headers of 8 KiB."""
SIGNED: Final = re.compile(r"cb[tl]_[A-Za-z0-9_-]+\.[A-Za-z0-9_-]{43}")
_GENERATED_ID: Final = re.compile(r"[0-9a-f]{32}")


def matches(name: str, patterns: Iterable[str]) -> bool:
    """Return whether a name fits one of the patterns. Only `*` is special in them."""
    return any(fnmatchcase(name, re.sub(r"[?\[]", r"[\g<0>]", pattern)) for pattern in patterns)


def _matches_job(name: str, patterns: tuple[str, ...]) -> bool:
    return matches(name, patterns) or ("@" in name and matches(name.rpartition("@")[0], patterns))


# A field that this version does not know may be a restriction, so it voids the grant.
class _Grant(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    issued_ms: int
    expires_ms: int
    read: bool
    send: tuple[str, ...]
    cancel: bool


class ApiToken(_Grant, frozen=True):
    """A program's permissions on all jobs of some names, optionally of one tenant only."""

    name: str
    push: tuple[str, ...] = ()
    jobs: tuple[str, ...] = ()
    tenant: str | None = None
    ids: tuple[str, ...] = ()
    reschedule: bool = False

    @property
    def by(self) -> str:
        """The holder's name in the audit trail."""
        return f"token {self.name}"

    def may_push(self, job: str) -> bool:
        """Return whether it may push jobs of this name. A name without a version stands for all versions."""
        return _matches_job(job, self.push)

    def covers(self, job: str, tenant: str | None) -> bool:
        """Return whether its permissions apply to a job of this name and tenant."""
        return self.tenant in (None, tenant) and _matches_job(job, self.push + self.jobs)


class Link(_Grant, frozen=True):
    """Permissions on one job."""

    job_id: str
    holder: str = ""

    @property
    def by(self) -> str:
        """The holder's name in the audit trail."""
        return f"the link of {self.holder}" if self.holder else "a link"

    @property
    def question(self) -> str | None:
        """The event that a person answers with yes or no; None unless it may send exactly one."""
        return self.send[0] if len(self.send) == 1 and "*" not in self.send[0] else None

    def covers(self, pushed_ms: int) -> bool:
        """Return False for a later job that reuses the id."""
        latest_ms = self.issued_ms + SKEW_MS
        if pushed_ms <= latest_ms:
            return True
        # A debounced job is written long after its push. Its id is generated, and begins with the time of that push.
        generated = _GENERATED_ID.fullmatch(self.job_id) is not None
        return generated and 0 <= latest_ms - int(self.job_id[:12], 16) <= LINK_MAX_S * 1000


Grant = ApiToken | Link
_PREFIXES: Final[dict[type, str]] = {ApiToken: "cbt_", Link: "cbl_"}
_OPTIONAL_FIELDS: Final[dict[type, int]] = {ApiToken: 2, Link: 1}
"""The number of last fields that a grant may lack. Unused ones are left out."""


class ApiKeys:
    """The signing key, or two keys during a rotation: the first signs, and both verify."""

    def __init__(self, text: str) -> None:
        """Parse `KEY` or `NEW,OLD`. Raises InvalidArgument."""
        self._keys = key_bytes([part.strip() for part in text.split(",")], "CALLBOARD_API_KEY")

    def sign(self, grant: Grant) -> str:
        """Return the grant as URL-safe text, which is signed but not encrypted. Raises InvalidArgument."""
        fields = msgspec.structs.astuple(grant)
        for _ in range(_OPTIONAL_FIELDS[type(grant)]):
            if not fields[-1]:
                fields = fields[:-1]
        claims = _PREFIXES[type(grant)] + _base64(msgspec.msgpack.encode(fields))
        signed = f"{claims}.{_mac(self._keys[0], claims)}"
        if len(signed) > SIGNED_MAX_CHARS:
            raise InvalidArgument(
                f"the token or link would have {len(signed):,} characters, and the limit is "
                f"{SIGNED_MAX_CHARS:,}: replace lists of names by patterns with *"
            )
        return signed

    def verify[G: (ApiToken, Link)](self, signed: str, kind: type[G]) -> G | None:
        """Return the grant if one of the keys signed it as this kind, else None. It may have expired."""
        prefix = _PREFIXES[kind]
        if len(signed) > SIGNED_MAX_CHARS or not signed.startswith(prefix) or not SIGNED.fullmatch(signed):
            return None
        claims, _, mac = signed.partition(".")
        if not any(hmac.compare_digest(_mac(key, claims), mac) for key in self._keys):
            return None
        try:
            return msgspec.msgpack.decode(urlsafe_b64decode(claims.removeprefix(prefix) + "=="), type=kind)
        except msgspec.DecodeError, ValueError:
            return None


def _mac(key: bytes, claims: str) -> str:
    return _base64(hmac.digest(key, b"callboard api 1\0" + claims.encode(), "sha256"))


def _base64(data: bytes) -> str:
    return urlsafe_b64encode(data).rstrip(b"=").decode()
