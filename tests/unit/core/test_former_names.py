"""Programs that use `Client.store` by the names of 1.0 keep working. The old names here are on purpose."""

from __future__ import annotations

import pytest

from callboard.backends.clock import SystemClock
from callboard.backends.store.encrypted import sealed
from callboard.backends.store.memory import MemoryStore
from callboard.backends.store.redis.store import RedisStore
from callboard.backends.store.sql.store import SqlStore
from callboard.core.errors import QueueError
from callboard.core.former_names import METHODS
from callboard.core.kv.values import ByIds, Change, InList, KvEntry, Put
from callboard.core.lifecycle import Event
from callboard.core.records import LimitedRow, Plan, Waiter
from callboard.core.storage.payload_keys import PayloadKeys
from callboard.fakes.read_only_store import Left, unwritten


@pytest.fixture
def store():
    return MemoryStore(100, SystemClock())


@pytest.mark.parametrize("kind", [MemoryStore, SqlStore, RedisStore])
def test_every_store_has_the_former_methods_and_their_targets(kind):
    assert {*METHODS, *METHODS.values()} <= set(dir(kind))


def test_former_methods_encrypt_and_decrypt(store):
    wrapper, query = sealed(store, PayloadKeys(["k" * 32])), [ByIds("state", ["a"])]
    assert wrapper.note([Change([Put("state", "a", b"secret")], rings=["flows"])]).done == (True,)
    assert b"secret" not in store.read_entries(query).entries[0][0].data
    assert wrapper.notes(query, news_max=1).notes[0][0].data == b"secret"


def test_former_methods_read_but_do_not_write_in_a_replay(store):
    wrapper = unwritten(store, Left(print))
    assert wrapper.lines(fronts=[]).fronts == ()
    with pytest.raises(QueueError, match="this is a replay"):
        wrapper.note([Change([Put("limit", "a", b"")])])


def test_records_accept_former_keywords():
    change = Change(hears=[1], unless_news_of="flow")._replace(rings=["flows"])
    assert change == Change(acks=[1], unless_feed_of="flow", notify=["flows"])
    assert change.hears == [1]
    assert Plan(standing=(1,), shelved=(2,)) == Plan(dispatch_rules=(1,), reroutes=(2,))
    assert (Event.LET_IN, Event.STAND_BACK) == (Event.ADMIT, Event.REQUEUE)
    with pytest.raises(TypeError, match="multiple values"):
        Change(hears=[1], acks=[2])


def test_lists_positions_and_key_specs_keep_the_field_names_of_1_1():
    assert Put("kind", "a", b"", line="due", place=3)._replace(place=4) == Put("kind", "a", b"", "due", 4)
    assert InList("kind", line="due").list_name == "due"
    entry = KvEntry("a", 1, "due", 3, b"")
    assert (entry.line, entry.place) == ("due", 3)
    assert LimitedRow("a", "due", 3, about=b"keys").about == Waiter("a", "q", 3, 0, b"keys").gate == b"keys"
