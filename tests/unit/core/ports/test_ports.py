"""A feature lives in one place: stores get no further operation, and implement nothing composed of entries."""

from __future__ import annotations

import re

import pytest
from kit import ROOT

from callboard.backends.store.memory import MemoryStore
from callboard.backends.store.redis.store import RedisStore
from callboard.backends.store.sql.mariadb.store import MariadbStore
from callboard.backends.store.sql.postgresql.store import PostgresqlStore
from callboard.backends.store.sql.sqlite.store import SqliteStore
from callboard.core.ports import JobStore, StoreOperations

OPERATIONS = {
    "push",
    "store_now_ms",
    "read_entries",
    "apply_changes",
    "begin_term",
    "adopt",
    "survey",
    "poll",
    "assign",
    "promote_due",
    "end_session",
    "prune",
    "open_session",
    "beat",
    "report",
    "close_session",
    "take",
    "subscribe_dispatch",
    "mark_started",
    "finish",
    "job",
    "jobs",
    "records",
    "job_states",
    "await_end",
    "counts",
    "sessions",
    "fence",
    "unroutable_jobs",
    "in_order",
    "job_counts",
    "workflows",
    "waiting",
    "count_span",
    "read_wait_lists",
    "retry_failed",
    "retry_these",
    "retry_all_failed",
    "forget_failed",
    "prune_finished",
    "cancel",
    "purge",
    "set_queue",
    "set_draining",
    "erase",
    "tombstones",
    "drop_queue",
    "server_load",
    "characteristics",
    "listen",
    "notifications_reliable",
    "arrivals",
    "notify",
    "close",
}


def operations(contract) -> set[str]:
    return {name for name in dir(contract) if not name.startswith("_")}


def test_the_contract_does_not_grow():
    assert operations(StoreOperations) - OPERATIONS == set(), "what is new is a note: see docs/internals/storage.md"


@pytest.mark.parametrize("store", [MemoryStore, SqliteStore, PostgresqlStore, MariadbStore, RedisStore])
def test_store_implements_each_primitive_and_no_composed_operation(store):
    homes = {
        name: next(kind for kind in store.__mro__ if name in vars(kind)).__module__ for name in operations(JobStore)
    }
    assert {name for name, home in homes.items() if home.startswith("callboard.backends.")} == operations(
        StoreOperations
    )


def test_each_feature_file_is_on_the_kv_page():
    root = ROOT
    named = set(re.findall(r"`(?:core/)?([\w/]+\.py)`", (root / "docs/internals/storage.md").read_text()))
    features = {
        file.relative_to(root / "core").as_posix()
        for file in (root / "core").rglob("*.py")
        if "core.kv.values" in file.read_text("utf-8")
    }
    assert features - named == {
        "kv/store.py",
        "leader/direct_dispatch.py",
        "commands/retry_now.py",
        "storage/key_lists.py",
        "monitoring/due_work.py",
        "monitoring/state_pages.py",
    }
