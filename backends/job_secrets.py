"""The node's secrets in a worker process, which are held here and removed from the environment.

A job's subprocesses, output and error reports therefore contain no password, while the job can still push.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import MutableMapping

Secrets = Mapping[str, list[str]]
"""For each variable, its value and the masked value that jobs see. If that is empty, the variable is unset."""

_HEAD: Final = re.compile(r"[^/]*//[^/@]*@[^/?]*")
"""Matches an address's scheme, credentials and hosts."""
_secrets: dict[str, list[str]] = {}
_addresses: dict[str, str] = {}


def hide(environ: MutableMapping[str, str], secrets: Secrets) -> None:
    """Replace these variables in an environment with their masked values."""
    for name, (_, shown) in secrets.items():
        environ.pop(name, None)
        if shown:
            environ[name] = shown


def keep(secrets: Secrets) -> None:
    """Remember secrets for this process and its forks, whose environment was masked by `hide`."""
    _secrets.update(secrets)
    for secret, shown in secrets.values():
        whole, seen = _HEAD.match(secret), _HEAD.match(shown)
        if whole and seen:
            _addresses.setdefault(seen[0], whole[0])
        if shown:
            _addresses.setdefault(shown, secret)


def variable(name: str) -> str:
    """Return an environment variable, unmasked unless it was changed since. Empty if it is unset."""
    given = os.environ.get(name, "")
    secret, shown = _secrets.get(name, ("", given))
    return secret if secret and given == shown else given


def environment() -> dict[str, str]:
    """Return the whole environment, unmasked as by `variable`."""
    return {name: variable(name) for name in (*os.environ, *filter(variable, _secrets))}


def whole_address(address: str) -> str:
    """Restore the password in a masked address, which may have another path or other options."""
    if address in _addresses:
        return _addresses[address]
    head = _HEAD.match(address)
    return _addresses[head[0]] + address[head.end() :] if head and head[0] in _addresses else address
