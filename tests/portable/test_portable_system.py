"""The operating system features that callboard needs."""

from __future__ import annotations

import subprocess
import sys
import threading
from contextlib import closing

import pytest
from laptop import WAIT_S, WINDOWS, eventually, laptop  # noqa: F401 - a fixture

from callboard.backends import system
from callboard.backends.clock import SystemClock
from callboard.backends.cluster.sql import SqliteCluster
from callboard.backends.processes import Processes
from callboard.backends.socket_notifier import SocketNotifier
from callboard.backends.store.sql.sqlite.store import open_sqlite
from callboard.core.cluster.process_identity import boot_id_of, life_of

NOTIFIES = """
import sys
from callboard.backends import system
from callboard.backends.processes import Processes
from callboard.core.cluster.process_identity import boot_id_of
ballast = b"x" * (100 << 20)
print(system.boot_id(), system.boot_ns(), boot_id_of("ab12", Processes().own()), flush=True)
sys.stdin.read()
"""


@pytest.mark.ci
def test_processes_agree_on_boot_and_clock_and_see_each_other_end():
    before_ns = system.boot_ns()
    with subprocess.Popen(
        [sys.executable, "-c", NOTIFIES], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as other:
        boot, now_ns, node = other.stdout.readline().split()
        assert boot == system.boot_id()
        assert before_ns < int(now_ns) < system.boot_ns()
        life = life_of(node)
        assert 100 << 20 < system.used_bytes(life.pid) < system.machine_memory()
        assert Processes().sees(node)
        assert not Processes().has_ended(node)
        assert Processes().has_ended(boot_id_of("ab12", life._replace(started=life.started - 1))), "another had its pid"
        other.stdin.close()
        eventually(lambda: Processes().has_ended(node), "it is seen to have ended before its parent has asked")
    assert Processes().has_ended(node)


def test_leases_end_with_the_boot(tmp_path):
    path = str(tmp_path / "jobs.db")
    with closing(SqliteCluster(path)) as now, closing(SqliteCluster(path, machine="")) as without_id:
        assert now.acquire_lock("nightly", "one", 300.0)
        assert not now.acquire_lock("nightly", "two", 300.0)
        assert without_id.acquire_lock("nightly", "two", 300.0), "this boot has an id, and any other is another boot"


def test_sqlite_asks_for_the_disk_itself_where_fsync_does_not(tmp_path):
    with (
        closing(open_sqlite(str(tmp_path / "jobs.db"), clock=SystemClock())) as store,
        store._database.write(durable=True) as (connection, _),
    ):
        assert connection.execute("PRAGMA fullfsync").fetchone()[0] == (sys.platform == "darwin")


def test_two_spellings_of_a_file_are_one_store(tmp_path):
    (tmp_path / "Shop").mkdir()
    if not (tmp_path / "SHOP").exists():
        pytest.skip("names have a case here")
    with (
        closing(open_sqlite(str(tmp_path / "Shop" / "Jobs.db"), clock=SystemClock())) as one,
        closing(open_sqlite(str(tmp_path / "SHOP" / "jobs.DB"), clock=SystemClock())) as other,
    ):
        assert one._database.turn is other._database.turn  # its path names the notification sockets, too
    assert system.common.stored_spelling(str(tmp_path / "shop" / "JOBS.db")) == str(tmp_path / "Shop" / "Jobs.db")


def test_notification_arrives(tmp_path):
    with closing(SocketNotifier(str(tmp_path))) as ours, closing(SocketNotifier(str(tmp_path))) as theirs:
        notified = threading.Event()
        ours.listen("due", notified.set)
        theirs.notify("due")
        assert notified.wait(WAIT_S)


@pytest.mark.skipif(WINDOWS, reason="test_portable_service.py")
def test_a_service_is_refused_with_what_to_do_instead(laptop):
    assert "`callboard init` writes a unit" in laptop.run("callboard service install", code=2)


CLOSES = """
import signal, threading
from callboard.backends.system import outlast_console, windows

heard = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: heard.set())
with outlast_console():
    closing = threading.Thread(target=windows._handlers[-1], args=(2,))  # as Windows calls it: CTRL_CLOSE_EVENT
    closing.start()
    while not heard.wait(0.1):
        pass
    closing.join(0.5)
    assert closing.is_alive(), "Windows ends the process when that returns"
closing.join()
"""


@pytest.mark.skipif(not WINDOWS, reason="a terminal sends SIGHUP")
def test_a_console_that_closes_is_a_stop_that_is_waited_for():
    subprocess.run([sys.executable, "-c", CLOSES], check=True, stdin=subprocess.DEVNULL, timeout=WAIT_S)
