"""Nodes that are too old to work beside this version. Nothing else compares the versions of nodes."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.records import SessionView

OLDEST: Final = (1, 5)
"""The first release whose nodes understand all that this version stores and sends."""
_RELEASE: Final = re.compile(r"([0-9]{1,9})\.([0-9]{1,9})")
_NAMED_MAX: Final = 10


@lru_cache(maxsize=64)  # the leader asks for each node in each survey
def _is_before(version: str, first: tuple[int, int]) -> bool:
    release = _RELEASE.match(version)
    return release is not None and (int(release[1]), int(release[2])) < first


def is_of_last_release(view: SessionView) -> bool:
    """Return True for the session of a 1.x node, for whose end some new features wait."""
    return _is_before(view.info.version, (2, 0))


def outdated(sessions: Iterable[SessionView]) -> list[SessionView]:
    """Return the sessions of releases before `OLDEST`. Every release states its version."""
    return [view for view in sessions if _is_before(view.info.version, OLDEST)]


def describe_outdated(sessions: Sequence[SessionView]) -> str:
    """Name the nodes of these outdated sessions, and the remedy."""
    names = sorted(f"{view.info.node} ({view.info.version}, on {view.info.host})" for view in sessions)
    more = f" and {len(names) - _NAMED_MAX:,} more" if len(names) > _NAMED_MAX else ""
    oldest = f"{OLDEST[0]}.{OLDEST[1]}.0"
    return (
        f"this version of callboard can't work beside nodes older than {oldest}: {', '.join(names[:_NAMED_MAX])}{more}"
        f". Stop them, or upgrade them to {oldest} first"
    )
