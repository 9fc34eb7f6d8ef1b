"""Stores to upgrade, and the released versions that filled them."""

from __future__ import annotations

import os
import shutil
from contextlib import closing, nullcontext, suppress
from functools import cache

import old_version
import pytest
from kit import require
from leftovers import MARK
from servers import shared
from stored_data import APPS, FILES, KINDS, PAYLOAD_KEY, load
from upgradekit import run_command

import callboard


def as_it_is(_url):
    """No tables yet."""


def database(kind, folder):
    """A context with the address of an empty one."""
    if kind in FILES:
        return nullcontext(f"sqlite:///{folder}/jobs.db")
    return shared.redis_database() if kind == "redis" else shared.database(kind, as_it_is)


@pytest.fixture(params=KINDS)
def kind(request):
    return request.param


@pytest.fixture(params=old_version.RELEASES)
def release(request):
    return request.param


@pytest.fixture
def empty_url(kind, tmp_path, monkeypatch):
    """An empty store's address; programs and commands find it in their environment, and the apps in their folder."""
    with database(kind, tmp_path) as address:
        for name in tuple(os.environ):
            if name.startswith(("CALLBOARD_", "QUEUE_")) and name != MARK:
                monkeypatch.delenv(name)
        monkeypatch.setenv("CALLBOARD_STORE", address)
        if kind == "sealed":
            monkeypatch.setenv("CALLBOARD_PAYLOAD_KEY", PAYLOAD_KEY)
        monkeypatch.chdir(tmp_path)
        for program in APPS:
            shutil.copy(old_version.HERE / program, tmp_path)
        yield address
        with suppress(callboard.QueueError):  # it is not migrated, so nobody has it open
            callboard.connect(address).close()  # the next test may get this database, filled anew


@pytest.fixture
def old_url(kind, release, empty_url):
    """The address of a store as the release left it."""
    load(kind, empty_url, release)
    return empty_url


@pytest.fixture
def url(old_url):
    """The same after `callboard migrate`."""
    assert run_command("migrate")["migrated"]
    return old_url


@pytest.fixture
def check_copies(empty_url, tmp_path_factory, monkeypatch):
    """A function that copies the store to each kind of store, and compares the jobs and their histories."""

    def jobs_in(address):
        with closing(callboard.connect(address)) as queue:
            records = [queue.store.job(job.id) for job in queue.jobs(limit=1_000)]
        return {one.id: (one.state, one.name, one.body, one.history) for one in records}

    def check():
        expected = jobs_in(empty_url)
        assert any(history for *_, history in expected.values())
        for target_kind in ("sqlite", "redis", "postgresql", "mariadb", "mysql"):
            with database(target_kind, tmp_path_factory.mktemp("copy")) as target:
                monkeypatch.setenv("CALLBOARD_TARGET", target)
                run_command("copy")
                assert jobs_in(target) == expected, target_kind

    return check


@pytest.fixture(scope="session")
def env_of(tmp_path_factory):
    """From a release to the variables that make a Python run it."""
    return cache(lambda release: old_version.unpack(tmp_path_factory.mktemp(release), release))


@pytest.fixture(scope="session")
def source_of(tmp_path_factory):
    """From a commit to a folder with its package."""

    @cache
    def lay_out(commit):
        files = old_version.from_history(commit)
        require(files, f"commit {commit} is not here: run the tests in a whole clone (`git fetch --unshallow`)")
        old_version.lay_out(folder := tmp_path_factory.mktemp(commit), files)
        return folder

    return lay_out
