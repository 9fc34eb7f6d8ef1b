"""What nodes of older releases can't do. Nothing else compares the versions of nodes.

Releases work side by side during an upgrade, so a feature that an older node would misread waits until it has gone.
"""

from __future__ import annotations

import re
from enum import Enum, auto
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.core.records import SessionView


class Feature(Enum):
    """Something that only the nodes of later releases do."""

    SMALL_PAGES = auto()
    """Reading a step history beyond a page of less than 64 KiB."""
    RETENTION_RULES = auto()
    """Pruning by the retention that is set for a queue or a key."""
    WORKFLOW_EVENTS = auto()
    """Finding an event that was sent to one job of a workflow."""
    PREFETCH_ANY_JOB = auto()
    """Prefetching the jobs of `PrefetchRules.needs_new_nodes`."""
    DELIVERIES = auto()
    """Taking a round's jobs from a PostgreSQL notification."""
    RESCHEDULE = auto()
    """Logging the command `RescheduleJob`. Its effects need no new node."""


_SINCE: Final = {
    Feature.SMALL_PAGES: (0, 3),
    Feature.RETENTION_RULES: (1, 1),
    Feature.WORKFLOW_EVENTS: (1, 1),
    Feature.PREFETCH_ANY_JOB: (1, 3),
    Feature.DELIVERIES: (1, 3),
    Feature.RESCHEDULE: (1, 5),
}
_RELEASE: Final = re.compile(r"([0-9]{1,9})\.([0-9]{1,9})")


def supports(version: str, feature: Feature, *, if_unknown: bool = True) -> bool:
    """Return whether a node of this version has the feature.

    The nodes of all releases state their version. A session without one is a test's, and gets `if_unknown`.
    """
    if (release := _RELEASE.match(version)) is None:
        return if_unknown
    return (int(release[1]), int(release[2])) >= _SINCE[feature]


def nodes_without(feature: Feature, sessions: Iterable[SessionView]) -> list[str]:
    """Return the names of the nodes that are too old for the feature."""
    return [view.info.node for view in sessions if not supports(view.info.version, feature)]
