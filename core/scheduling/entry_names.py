"""Finding the cron entry that an operator names."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.checks import did_you_mean
from callboard.core.errors import NotFound
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.text.printable import first_names

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.store import KvStore

_NAMES_SHOWN: Final = 10


def stored_name(store: KvStore, name: str) -> str:
    """Return `full_name` among a store's entries. The others are read only if none has exactly this name."""
    return name if read_schedules(store, [name]) else full_name(name, [row.name for row in read_schedules(store)])


def full_name(name: str, known: Sequence[str]) -> str:
    """Return the name of the entry that has this name, with or without the expression: `report` for `report@daily`.

    Raises:
        NotFound: No entry fits, or several do.
    """
    if name in known:
        return name
    fitting = [one for one in known if one.startswith(f"{name}@")]
    if len(fitting) > 1:
        raise NotFound(f"{name!r} has {len(fitting):,} cron entries; name one: {first_names(fitting, _NAMES_SHOWN)}")
    if not fitting:
        near = did_you_mean(name, known) or did_you_mean(name, [one.partition("@")[0] for one in known])
        raise NotFound(f"there is no cron entry {name!r}{near}; `callboard schedule list` has all")
    return fitting[0]
