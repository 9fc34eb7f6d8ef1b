"""CALLBOARD_RESULTS: what it may name, what is made of names from the store, and the leader's removal."""

from __future__ import annotations

import math
from types import SimpleNamespace

import pytest
from fsspec.implementations.memory import MemoryFileSystem

import callboard
from callboard import testing
from callboard.actors.leader.pruner import CHECK_S, LargeResults
from callboard.backends import result_files as resultfiles
from callboard.backends.clock import SystemClock
from callboard.backends.result_files import result_files
from callboard.config.addresses import location_of
from callboard.config.stores import open_store
from callboard.core.codec import encode
from callboard.core.erasure.customer import Customer
from callboard.core.erasure.run import Erasure
from callboard.core.errors import CodecError, InvalidArgument, UsageError
from callboard.core.execution.file_owners import FILE_OWNERS, adopt_files, foreign_files, owner_at
from callboard.core.kv.values import Change, InList, KvEntry, Put
from callboard.core.results.large_results import LARGE, files_of, kept_in, whole

NAME = "0123456789abcdef" * 2


@callboard.job(name="files.much")
def much() -> bytes:
    return bytes(70_000)


def test_the_variable_names_the_folder_of_a_store_that_is_opened(tmp_path, monkeypatch):
    monkeypatch.setenv("CALLBOARD_RESULTS", str(tmp_path / "kept"))
    monkeypatch.setenv("CALLBOARD_PAYLOAD_KEY", "a payload key of 32 characters!!")
    store = open_store(f"sqlite:///{tmp_path}/jobs.db", SystemClock())
    try:
        files_of(store).write(NAME, b"data")
    finally:
        store.close()
    assert (tmp_path / "kept" / f"{NAME}.result").read_bytes() == b"data"


@pytest.mark.parametrize("scheme", ["", "file://", "memory://"])
def test_a_file_is_written_read_and_removed(tmp_path, scheme):
    files = result_files(f"{scheme}{tmp_path}/deep/down")
    assert files.read(NAME, 10) is None
    files.write(NAME, b"data")
    assert (files.read(NAME, 1 << 60), files.read(NAME, 2)) == (b"data", b"da")
    files.remove(NAME)
    files.remove(NAME)
    assert files.read(NAME, 10) is None


def test_invalid_result_location_is_refused(monkeypatch):
    with pytest.raises(InvalidArgument, match="whole path"):
        result_files("results")
    monkeypatch.setattr(resultfiles, "find_spec", lambda _: None)
    with pytest.raises(UsageError, match="needs fsspec, which is not installed"):
        result_files("memory://results")


@pytest.mark.parametrize("name", ["../other", "../" * 10 + "ab", "a" * 15 + "/" + "a" * 16, NAME + "\n", ""])
def test_no_name_from_the_store_leads_elsewhere(tmp_path, name):
    store = SimpleNamespace(result_files=result_files(str(tmp_path)))
    with pytest.raises(CodecError, match="another program"):
        whole(store, encode([2, name, 5, b"", True]))
    assert kept_in(KvEntry("id", 1, "", 0, encode(["job", True, 0, [name]]))) is None
    with pytest.raises(InvalidArgument):
        store.result_files.read(name, 10)


def test_a_reference_asks_for_no_more_parts_than_there_can_be():
    with pytest.raises(CodecError, match="another program"):
        whole(None, encode([2, NAME, 1 << 40, b"", False]))


def results_in(folder):
    return [file for file in folder.iterdir() if file.read_bytes() != b"marker"]


def leader_of(store, message):
    epoch = store.engine._epoch
    large = LargeResults(
        SimpleNamespace(store=store, clock=store.clock, emit=lambda *what, **_: message.append(what[1]))
    )

    def remove(after_s):
        store.clock.advance(after_s)
        pause_s = large.remove(epoch)
        if large._removing is not None:
            large._removing.join(10)
        return pause_s

    return remove


def test_the_leader_removes_files_or_says_why_not_and_tries_again(tmp_path):
    queue, message = testing.memory_queue(), []
    queue.store.result_files = files = result_files(str(tmp_path))
    queue.push(much.bind(), result_ttl=10)
    testing.drain(queue)
    remove = leader_of(queue.store, message)
    del queue.store.result_files
    remove(CHECK_S)
    assert (message, len(list(tmp_path.iterdir()))) == (["dispatcher.files_stay"], 1)
    queue.store.result_files = files
    remove(3_600)
    assert (len(message), list(tmp_path.iterdir())) == (1, [])


def test_the_leader_goes_on_soon_while_there_are_more():
    queue = testing.memory_queue()
    testing.drain(queue)
    queue.store.apply_changes([Change([Put(LARGE, str(n), encode(["gone", True, 70_000, []])) for n in range(150)])])
    remove = leader_of(queue.store, [])
    assert remove(CHECK_S) < 1
    assert remove(1) == math.inf
    assert queue.store.read_entries([], lengths_of=LARGE).lengths == {}


def test_a_range_is_passed_by_keyword(tmp_path, monkeypatch):
    original = MemoryFileSystem.cat_file

    def cat_file(self, path, version_id=None, start=None, end=None):  # the signature that s3fs has
        assert version_id is None
        return original(self, path, start, end)

    monkeypatch.setattr(MemoryFileSystem, "cat_file", cat_file)
    files = result_files(f"memory://{tmp_path}")
    files.write(NAME, b"data")
    assert files.read(NAME, 3) == b"dat"


def test_a_copy_deletes_only_its_own_files_until_it_adopts_the_others(tmp_path):
    queue, events, files = testing.memory_queue(), [], {}
    for location in ("original", "copy"):
        queue.store.result_files = files[location] = result_files(str(tmp_path), location)
        queue.push(much.bind(), result_ttl=10)
        testing.drain(queue)
    remove = leader_of(queue.store, events)
    remove(CHECK_S)
    assert [file.name.startswith(files["original"].owner) for file in results_in(tmp_path)] == [True]
    assert events == ["dispatcher.files_stay"]
    for adopter, left in (("original", 1), ("copy", 0)):
        adopt_files(queue.store, files[adopter].owner)
        remove(3_600)
        assert len(results_in(tmp_path)) == left
    assert list(tmp_path.iterdir()) == []


def test_backup_at_the_same_address_deletes_no_file_once_the_original_has_gone_on(tmp_path):
    original, copy, events = testing.memory_queue(), testing.memory_queue(), []
    original.push(much.bind(), result_ttl=86_400)
    for queue in (original, copy):
        queue.store.result_files = result_files(str(tmp_path), "localhost")
        testing.drain(queue)
    in_original, in_copy = leader_of(original.store, events), leader_of(copy.store, events)
    in_original(CHECK_S)
    for kind in (LARGE, FILE_OWNERS):  # a backup in which the job was then purged
        (entries,) = original.store.read_entries([InList(kind)]).entries
        copy.store.apply_changes([Change([Put(kind, one.id, one.data) for one in entries])])
    in_original(CHECK_S)
    before = set(tmp_path.iterdir())
    in_copy(CHECK_S)
    assert (set(tmp_path.iterdir()), len(before), events) == (before, 2, ["dispatcher.files_stay"])
    adopt_files(copy.store, owner_at("localhost"))
    in_copy(3_600)
    assert results_in(tmp_path) == []


def test_files_of_1_0_0_are_foreign_once_any_store_has_adopted_them(tmp_path):
    store, names = testing.memory_queue().store, ["0" * 32]
    assert foreign_files(store, result_files(str(tmp_path), "copy"), names) == []
    adopt_files(store, owner_at("original"))
    assert foreign_files(store, result_files(str(tmp_path), "copy"), names) == names


def test_a_location_ignores_the_login_but_not_the_database():
    assert location_of("postgres://a:x@db/shop?sslmode=require") == location_of("postgresql://b@db/shop")
    others = [
        "postgresql://db/shop",
        "postgresql://db/shop?schema=s",
        "postgresql://db2/shop",
        "postgresql://a@db",
        "postgresql://b@db",
        "redis://db/0",
        "redis://db/0?name=s",
        "sqlite:///a.db",
        "sqlite:///a.db?table=s",
    ]
    assert len({*map(location_of, others)}) == len(others)


def test_erase_in_a_copy_refuses_before_it_touches_jobs_or_the_originals_files(tmp_path):
    queue = testing.memory_queue()
    queue.store.result_files = result_files(str(tmp_path), "original")
    job_id = queue.push(much.bind(), tags=["ada"])
    testing.drain(queue)
    queue.store.result_files = result_files(str(tmp_path), "copy")
    with pytest.raises(callboard.UsageError, match="adopt-files"):
        Erasure(queue.store, Customer(tag="ada")).run(print, 0)
    assert queue.result(job_id, 0)
