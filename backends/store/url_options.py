"""Query options of addresses that were written for another client, such as SQLAlchemy or redis-py."""

from __future__ import annotations

import logging
import re
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

TRUE: Final[tuple[str, ...]] = ("true", "1", "yes", "on")
FALSE: Final[tuple[str, ...]] = ("false", "0", "no", "off")
_LOG: Final = logging.getLogger(__name__)


def read_options(
    pairs: Iterable[tuple[str, str]], aliases: Mapping[str, str], unused: Collection[str]
) -> dict[str, str]:
    """Return options by callboard's names, without those in `unused`.

    Raises:
        InvalidArgument: An option has two values.
    """
    options: dict[str, str] = {}
    for given, value in pairs:
        name = aliases.get(given, given)
        if name in unused:
            log_unused(name)
        elif options.setdefault(name, value) != value:
            raise InvalidArgument(f"the store's address gives {name[:60]!r} two values: remove one")
    return options


@lru_cache(maxsize=256)
def log_unused(name: str) -> None:
    """Log, once, an option that only tunes another client."""
    _LOG.info("the store's option %s is not used: callboard tunes its own connections", name)


def flag_of(name: str, value: str) -> bool:
    """Parse a boolean option. Raises InvalidArgument."""
    if value.lower() not in (*TRUE, *FALSE):
        raise InvalidArgument(f"{name} in the store's address is true or false")
    return value.lower() in TRUE


@lru_cache(maxsize=16)  # so that it warns once
def connection_limit_of(value: str) -> int:
    """Parse `connection_limit`, and return 0 for none. Another client may share the address, so no value is refused."""
    if re.fullmatch(r"[0-9]{0,9}", value):
        return int(value or 0)
    _LOG.warning("connection_limit in the store's address is ignored: it must be a whole number")
    return 0
