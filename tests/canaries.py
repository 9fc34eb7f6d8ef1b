"""Secrets that must be shown nowhere (S7): the passwords of the tests' own servers, and what a test gives as one.

Each is random, so that a hit is no accident. The whole run looks for them: in what each test prints and logs
(conftest), in what nodes and commands write (faultkit, clikit), and in the arguments of processes.
"""

from __future__ import annotations

import secrets
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote, urlsplit

if TYPE_CHECKING:
    from collections.abc import Iterable

_SHOWN_BEFORE = 60
_CHARS_MIN = 12
"""A shorter one, of a server that the environment named, stands in some text by accident."""
SECRETS: set[str] = set()


def keep(secret: str) -> str:
    """Look for this one from now on, unless it is too short or none; the secret itself."""
    if len(secret) >= _CHARS_MIN:
        SECRETS.update({secret, quote(secret, safe="")})
    return secret


def secret_of(url: str) -> str:
    """An address's password, or Consul's token; empty where it has none."""
    at = urlsplit(url)
    return at.password or at.username or ""


def made() -> str:
    """A new one, which nothing needs to quote."""
    return keep(f"canary{secrets.token_hex(16)}")


def hits(text: str) -> list[str]:
    """Return the text before each secret: enough to find the place, without the secret."""
    return [text[max(0, at - _SHOWN_BEFORE) : at] + "***" for secret in SECRETS if (at := text.find(secret)) >= 0]


def arguments(pids: Iterable[int]) -> str:
    """The command lines of processes, as every user can read them."""
    found = []
    for pid in pids:
        try:
            found.append(Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace"))
        except OSError:  # it has ended
            continue
    return "\n".join(found)


def none_in(text: str, what: str) -> None:
    """Hold a text to it.

    Raises:
        AssertionError: Raised when it has a secret in it; says where, not what.
    """
    found = hits(text)
    assert not found, f"a secret is in {what}: {found[:3]}"
