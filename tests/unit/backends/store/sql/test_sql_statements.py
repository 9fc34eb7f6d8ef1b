"""The statements of the SQL stores: each that is named exists in every dialect, each that exists is used."""

import re
from importlib.resources import files

import pytest

from callboard.backends.store.sql.mariadb.dialect import mariadb_dialect, mysql_dialect
from callboard.backends.store.sql.postgresql.dialect import postgresql_dialect
from callboard.backends.store.sql.range_cuts import Table
from callboard.backends.store.sql.sqlite.dialect import sqlite_dialect
from callboard.backends.store.sql.statements import checked_prefix
from callboard.core.errors import InvalidArgument

PACKAGES = files("callboard.backends.store.sql"), files("callboard.backends.cluster")
DIALECTS = {
    "sqlite": sqlite_dialect,
    "postgresql": postgresql_dialect,
    "mariadb": mariadb_dialect,
    "mysql": mysql_dialect,
}
COMPLETED = {"changes.complete_held", "changes.complete_held_with_states", "node.mark_singles"}
FOLDED = {"prune.caller_counts", "prune.drop_caller_counts", "prune.status"}
POLLED = {
    "notifications.sent",
    "notifications.wait",
    "notifications.drop_old",
    "notifications.drop_all",
    "notifications.woken",
    "notifications.drop",
}
WATCHED = {f"notifications.watch_{part}" for part in ("leader", "node", "jobs", "cluster")}
MANY = {"producer.insert_rows", "producer.inserted_since"}
KEPT_UP = {"prune.fold_counts", "prune.fold_held"}
OVERRIDES = {
    "dispatch.heartbeat",
    "dispatch.clear",
    "dispatch.set_rules",
    "dispatch.assign",
}
PAYLOADS = {
    "dispatch.lock_for_push",
    "dispatch.push",
    "dispatch.target",
    "dispatch.lock_for_arrivals",
    "dispatch.assign_arrivals",
    "dispatch.deliver",
    "leader.backlogged",
}
READ = {"dispatch.lock", "dispatch.room", "dispatch.assigned", "dispatch.last_assignment"}
TURNS = {"node.turns"}
SINGLE = {
    "producer.push_single",
    "producer.push_within",
    "producer.push_unique_within",
    "producer.take_keys_within",
    "notifications.announce",
    "notifications.missed_arrivals",
    "producer.notify",
    "kv.write_steps",
    "kv.by_keys",
    "node.plain_beat",
    "node.put_status",
    "producer.push_group",
    "kv.in_lists",
}
SETTINGS = {"store.own_session", "store.caller_session", "store.set_session", "store.transaction_id"}
ROUNDS = {
    "feed.joiners",
    "notifications.send_to_successor",
    "notifications.send_for_ended",
    "notifications.send_for_committed",
}
RESERVATIONS = {
    f"producer.{name}"
    for name in (
        "reserve",
        "reservations",
        "free_reservations",
        "lock_reservations",
        "lock_newer_reservations",
        "snapshot_isolation",
    )
}
LACKS = {
    "sqlite": {
        *RESERVATIONS,
        "producer.own_ids",
        "leader.digest",
        "kv.renew_term",
        "notifications.wake",
        "notifications.missed",
        "notifications.send",
        "store.add_caller_counts",
        *POLLED,
        *WATCHED,
        *FOLDED,
        "prune.snapshot",
        "rights.other_roles",
        "prune.connections",
        "prune.drop_counts",
        *KEPT_UP,
        *COMPLETED,
        *OVERRIDES,
        *PAYLOADS,
        *READ,
        *TURNS,
        *SINGLE,
        "board.heads",
        *SETTINGS,
        "store.session",
        *ROUNDS,
    },
    "postgresql": {
        *RESERVATIONS,
        "producer.take_key_within",
        "store.set_anchor",
        "store.claim",
        "leader.draw_numbers",
        *MANY,
        *POLLED,
        *FOLDED,
        *READ,
        "store.session",
    },
    "mariadb": {
        "producer.own_ids",
        "store.set_anchor",
        "store.claim",
        "leader.draw_numbers",
        *MANY,
        *WATCHED,
        *KEPT_UP,
        *COMPLETED,
        *PAYLOADS,
        *TURNS,
        *SINGLE,
        "board.heads",
        *SETTINGS,
        *ROUNDS,
    },
}
"""Statements that only others need."""
LACKS = {
    name: lacks | {"notifications.sent_and_callers", "producer.last_inserted", "producer.inserted_from"}
    for name, lacks in LACKS.items()
} | {"mysql": LACKS["mariadb"] | {"notifications.wait"}}


def texts():
    folders = [folder for package in PACKAGES for folder in (package, *package.iterdir()) if folder.is_dir()]
    return {
        str(file): file.read_text(encoding="utf-8")
        for folder in folders
        for file in folder.iterdir()
        if file.name.endswith(".py")
    }


NAMED = {name for text in texts().values() for name in re.findall(r'"([a-z]+\.[a-z_]+)"', text)}
NAMED |= {
    f"{start}{table.value}{end}"
    for text in texts().values()
    for table in Table
    for start, end in re.findall(r'f"([a-z]+\.[a-z_]+)\{table\.value\}([a-z_]*)"', text)
}


@pytest.mark.whole_matrix
@pytest.mark.parametrize("dialect", DIALECTS)
def test_every_statement_that_is_named_exists(dialect):
    known = DIALECTS[dialect]().statements
    files_of_statements = {name.partition(".")[0] for name in known}
    named = {name for name in NAMED if name.partition(".")[0] in files_of_statements}
    assert len(named) > 80
    assert named - LACKS[dialect] <= set(known)


@pytest.mark.whole_matrix
@pytest.mark.parametrize("dialect", DIALECTS)
def test_every_statement_is_used(dialect):
    by_fence = {"store.row", "store.row_share", "store.row_update"}
    known = set(DIALECTS[dialect]().statements)
    assert known - by_fence - NAMED - {f"bounded.{name}" for name in NAMED & known} == set()


@pytest.mark.whole_matrix
@pytest.mark.parametrize("dialect", DIALECTS)
def test_no_macro_is_left_and_the_prefix_is_everywhere(dialect):
    for name, text in DIALECTS[dialect]("tasks_").statements.items():
        assert "{" not in text, name
        assert "callboard_" not in text, name


@pytest.mark.parametrize("prefix", ["", "_", "Jobs_", "jobs", "1_", "a-_", "a b_", 'a"_', "x" * 32 + "_", "a;_", "ä_"])
def test_a_prefix_that_is_no_plain_name_is_refused(prefix):
    with pytest.raises(InvalidArgument, match="tables"):
        checked_prefix(prefix)


def test_plain_prefixes_are_taken():
    assert [checked_prefix(prefix) for prefix in ("callboard_", "jobs_", "_a1_", "x" * 31 + "_")] != []
