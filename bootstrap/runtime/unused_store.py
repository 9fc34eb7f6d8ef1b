"""Removal of the default store's file, if a node has made it before its app named another store."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from callboard.backends.clock import SystemClock
from callboard.config.addresses import DEFAULT_STORE, sqlite_path
from callboard.config.stores import open_store
from callboard.core.monitoring.health import stats_of
from callboard.queue.unnamed_store import has_had_node


def remove_unused_default() -> None:
    """Delete the default store's file, unless it has jobs, has had a node, or is open elsewhere."""
    path = Path(sqlite_path(DEFAULT_STORE))
    with closing(open_store(DEFAULT_STORE, SystemClock())) as store:
        if has_had_node(store) or stats_of(store.job_counts(None)).total_jobs:
            return
    if not path.with_name(f"{path.name}-wal").exists():  # SQLite removes it with the last connection
        path.unlink(missing_ok=True)
