"""Celery's events and commands, on each store."""

from __future__ import annotations

import pytest
from customerkit import entries

from callboard.celery_broker.broadcasts import EventWriter
from callboard.core.celery_broker import broadcasts
from callboard.core.celery_broker.broadcasts import Broadcast, Cursor
from callboard.core.errors import StoreUnavailable
from callboard.core.kv.kinds import CELERY_BROADCAST
from callboard.core.kv.values import Change, Put


def write(rig, name, topic="t"):
    return broadcasts.write(rig.store, topic, name, [Broadcast(name, b"{}")])


def read(rig, cursor):
    return [message.routing_key for message in cursor.read(rig.store)]


def test_a_reader_gets_each_new_message_of_its_topic_once_even_after_a_slow_commit(rig):
    write(rig, "before")
    rig.clock.advance(1)
    cursor = Cursor("t", rig.store.store_now_ms(), pytest.fail)
    first_ms = write(rig, "a")
    write(rig, "other", "u")
    rig.clock.advance(2)
    assert read(rig, cursor) == ["a"]
    write(rig, "slow")
    rig.store.apply_changes([Change([Put(CELERY_BROADCAST, "slow", None, "t", first_ms)])])
    assert read(rig, cursor) == ["slow"]
    assert read(rig, cursor) == []


def test_old_messages_expire_and_a_reader_says_what_it_has_missed(rig):
    warnings = []
    cursor = Cursor("t", write(rig, "old"), warnings.append)
    rig.clock.advance(61)
    write(rig, "damaged")
    rig.store.apply_changes([Change([Put(CELERY_BROADCAST, "data damaged", b"\x01", "data")])])
    now_ms = write(rig, "new")
    assert read(rig, cursor) == ["new"]
    assert "may have expired" in warnings[0]
    assert "can't be read" in warnings[1]
    broadcasts.sweep(rig.store, now_ms)
    assert {entry.id for entry in entries(rig.store)[CELERY_BROADCAST]} == {"damaged", "new", "data new"}


def test_events_need_a_subscriber_wait_through_an_outage_and_share_a_write(rig, monkeypatch):
    monkeypatch.setattr("callboard.celery_broker.broadcasts.started", lambda *_: None)
    outages = []

    def store():
        if outages:
            raise outages.pop()
        return rig.store

    writer = EventWriter(store)
    broadcasts.subscribe(rig.store, "t")
    rig.clock.advance(31)
    writer.add("t", Broadcast("unwanted", b""))
    writer.flush()
    cursor = Cursor("t", broadcasts.subscribe(rig.store, "t"), pytest.fail)
    outages.append(StoreUnavailable("planted"))
    for name in "abc":
        writer.add("t", Broadcast(name, b""))
    writer.flush()
    writer.flush()
    assert read(rig, cursor) == ["a", "b", "c"]
    assert [entry.list_name for entry in entries(rig.store)[CELERY_BROADCAST]].count("data") == 1
