"""The route of each topic: its channel or, behind a pooler, the query that stands in for it.

The leader and each session have a channel. All other topics share the installation's, to which every listener listens.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from callboard.backends.store.sql.job_locks import names_of
from callboard.backends.store.sql.poll_interval import is_of_node
from callboard.core.storage.change_feed import COMPLETIONS_TOPIC

from .arrays import Ints, Texts

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from .connection import PostgresqlConnection

EVERYBODY: Final = 0
LEADER: Final = -1
JOB: Final = "job-"
_OF_LEADER: Final = frozenset({"leader", "due", "flows", COMPLETIONS_TOPIC, "hours", "runs"})
_OF_SESSION: Final = re.compile(r"(?:session|given|requests)-([0-9]{1,14})(?:-|\Z)")


def recipient_of(topic: str) -> int:
    """Return a topic's session, LEADER or EVERYBODY."""
    if topic in _OF_LEADER:
        return LEADER
    return int(found[1]) if (found := _OF_SESSION.match(topic)) else EVERYBODY


def channel_of(shared: str, topic: str) -> str:
    """Return the channel of a topic's recipient. Senders derive the same in parts.sql."""
    if (recipient := recipient_of(topic)) == EVERYBODY:
        return shared
    return f"{shared}_{'leader' if recipient == LEADER else recipient}"


def is_of_work(topic: str) -> bool:
    """Return True if a notification on this topic makes another likely soon."""
    return topic in _OF_LEADER or topic.startswith((JOB, "session-"))


def is_follower(topics: Collection[str]) -> bool:
    """Return True for the topics of a node that neither leads nor awaits a job."""
    return is_of_node(topics) and _OF_LEADER.isdisjoint(topics)


def watch(connection: PostgresqlConnection, statements: Mapping[str, str], topics: set[str]) -> Mapping[str, str]:
    """Return a value for each topic that changes whenever the topic would be notified. It takes one statement."""
    jobs = [topic.removeprefix(JOB) for topic in topics if topic.startswith(JOB)]
    sessions = {topic: session for topic in topics if (session := recipient_of(topic)) > 0}
    wanted = {
        "notifications.watch_leader": topics & _OF_LEADER,
        "notifications.watch_jobs": jobs,
        "notifications.watch_node": sessions or topics & {"nodes", "recalls"},
        "notifications.watch_cluster": "cluster" in topics,
    }
    statement = " UNION ALL ".join(f"({statements[name]})" for name, needed in wanted.items() if needed)
    values = Texts(names_of(jobs)), Ints(sorted(set(sessions.values()))), Texts(list(sessions))
    if not jobs:
        return dict(connection.run(statement, values).fetchall()) if statement else {}
    return dict(connection.run_alone(statement, values))  # the lookup of many jobs needs the planner's settings
