"""A login that a file holds is read again once it is refused: what it may take from there, and how often it tries."""

from __future__ import annotations

import logging
import threading
from itertools import pairwise
from types import SimpleNamespace

import pytest

from callboard.backends import logins
from callboard.backends.logins import Login, came_from
from callboard.config.address_files import remember_file_of
from callboard.core.errors import InvalidArgument

OLD, NEW = "redis://u:old@h:1/0?name=x", "redis://u:new@h:1/0"


class Refused(Exception):
    """As a server's."""


class Server:
    """It knows one login, and counts who asks."""

    def __init__(self, monkeypatch, knows=NEW):
        monkeypatch.setattr(logins, "_files", {})
        self.file, self.knows, self.asked, self.now = OLD, knows, [], 0.0
        monkeypatch.setattr(logins, "time", SimpleNamespace(monotonic=lambda: self.now))
        came_from(OLD, "/run/secrets/store", self.read)
        self.login = Login(OLD, lambda error: isinstance(error, Refused))

    def read(self):
        if isinstance(self.file, Exception):
            raise self.file
        return self.file

    def connect(self):
        def make():
            self.asked.append(self.login.address)
            if self.login.address.partition("@")[0] != self.knows.partition("@")[0]:
                raise Refused("no such password")
            return "connected"

        return self.login.connect(make)


@pytest.fixture
def server(monkeypatch):
    return Server(monkeypatch)


def test_the_next_connection_has_the_new_login_and_all_else_stays(server):
    server.file = NEW
    assert server.connect() == server.connect() == "connected"
    assert server.asked == [OLD, "redis://u:new@h:1/0?name=x", "redis://u:new@h:1/0?name=x"]
    server.knows, server.file = "redis://u:third@h:1/0", "redis://u:third@h:1/0"
    assert server.connect() == "connected"


def test_others_who_began_with_the_old_one_find_the_file_too(server):
    server.file = NEW
    server.connect()
    server.login = Login(OLD, lambda _: True)
    assert server.connect() == "connected"


@pytest.mark.parametrize(
    ("found", "message"),
    [
        ("redis://u:new@other:1/0", "names another server now"),
        ("redis://u:n", "names another server now"),
        ("mariadb://u:new@h:1/0", "names another server now"),
        (InvalidArgument("it is empty"), "it is empty"),
        (OLD, ""),
    ],
)
def test_incomplete_login_changes_nothing_and_is_reported_once(server, caplog, found, message):
    server.file = found
    for _ in range(3):
        server.now += 100
        with pytest.raises(Refused):
            server.connect()
    assert set(server.asked) == {OLD}
    warnings = [record.getMessage() for record in caplog.records if record.levelno == logging.WARNING]
    assert len(warnings) == (2 if message else 1)
    assert message in warnings[0]
    assert "the login in /run/secrets/store is refused" in warnings[-1]
    assert "old" not in caplog.text.replace("callboard", "")
    server.file = NEW
    assert server.connect() == "connected", "and once the file is whole, at once"


def test_a_refused_login_rests_longer_and_longer(server):
    tried = []
    for tenth in range(1_000):
        server.now = tenth / 10
        before = len(server.asked)
        with pytest.raises(Refused):
            server.connect()
        if len(server.asked) > before:
            tried.append(server.now)
    pauses = [round(later - earlier, 1) for earlier, later in pairwise(tried)]
    assert pauses[:5] == [0.5, 1.0, 2.0, 4.0, 8.0]
    assert set(pauses[5:]) == {10.0}


def test_without_a_file_and_for_other_failures_all_is_as_ever(monkeypatch):
    server = Server(monkeypatch)
    server.login = login = Login("redis://u:p@elsewhere/0", lambda error: isinstance(error, Refused))

    def away():
        server.asked.append("")
        raise OSError("away")

    for _ in range(3):
        with pytest.raises(OSError, match="away"):
            login.connect(away)
    assert len(server.asked) == 3


def test_many_threads_that_are_refused_at_once_all_connect(server):
    server.file = NEW
    together, done = threading.Barrier(8), []

    def connect():
        together.wait(10)
        done.append(server.connect())

    threads = [threading.Thread(target=connect) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(10)
    assert done == ["connected"] * 8


@pytest.fixture
def of_a_job(server, tmp_path, monkeypatch):
    """As in a child that has opened nothing yet: it knows the address that its node began with, and no file."""
    del server
    logins._files.clear()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CALLBOARD_NODE_STORE", OLD)

    def write(name, text):
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o600)
        monkeypatch.setenv("CALLBOARD_NODE_STORE_FILE", str(tmp_path / name))

    return write


@pytest.mark.parametrize(("name", "whole"), [("address", NEW), ("callboard.toml", f'store = "{NEW}"')])
@pytest.mark.parametrize("written", [0, 12, None], ids=["empty", "half-written", "whole"])
def test_a_job_that_first_connects_after_the_change_finds_its_nodes_file(server, of_a_job, name, whole, written):
    of_a_job(name, whole[:written])
    remember_file_of(OLD)
    of_a_job(name, whole)
    assert server.connect() == "connected"


def test_a_jobs_own_login_is_not_taken_from_its_nodes_file(of_a_job):
    of_a_job("address", NEW)
    remember_file_of(own := "redis://other:own@h:1/0")
    assert not logins.file_of(own)


def test_threads_that_are_refused_together_rest_only_once(server):
    for _ in range(5):
        server.login._record_failure(Refused())
    server.knows, server.now = OLD, 0.5
    assert server.connect() == "connected"
