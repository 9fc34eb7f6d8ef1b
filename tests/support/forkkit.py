"""Programs that fork as a server in C does, which Python's hooks don't report, and the stores that they run on."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import contextmanager

import mariadbkit
import postgresqlkit
from servers import shared

STORES = ("sqlite", "postgresql", "mariadb", "mysql", "redis")
PRELUDE = '''
import faulthandler, os, signal, socket, stat, sys, threading, traceback, warnings

import callboard.backends.system

assert "callboard.backends.forks" not in sys.modules
if os.environ["HOOKS"] == "no":  # Python still renews its own locks, which a fork in C could leave in any state
    callboard.backends.system.at_fork = lambda **_: None
warnings.filterwarnings("ignore", "This process .* is multi-threaded")

from callboard.backends import forks
from callboard.backends.locks import new_lock

LOCKS = (type(threading.Lock()), type(threading.RLock()), type(new_lock()))


def hold_locks(*others):
    """Have another thread hold the locks of all registered objects, and of these, until the result is called."""
    values = [value for one in [*forks._everyone, *others] for value in vars(one).values()]
    locks = {value._lock if isinstance(value, threading.Condition) else value for value in values
             if isinstance(value, (*LOCKS, threading.Condition))}
    held, done = threading.Event(), threading.Event()

    def hold():
        taken = [lock for lock in locks if lock.acquire(blocking=False)]
        held.set()
        done.wait()
        for lock in taken:
            lock.release()

    thread = threading.Thread(target=hold)
    thread.start()
    held.wait()
    return lambda: (done.set(), thread.join())


def watch_sockets():
    """Replace the inherited sockets with one whose peer is returned: it shows a write or a shutdown."""
    numbers = [int(name) for name in os.listdir("/proc/self/fd") if os.path.exists(f"/proc/self/fd/{name}")]
    inherited = [number for number in numbers if number > 2 and stat.S_ISSOCK(os.fstat(number).st_mode)]
    stand_in, peer = socket.socketpair()
    for number in inherited:
        os.dup2(stand_in.fileno(), number)
    stand_in.detach()
    peer.setblocking(False)
    return peer


def in_child(operation, *others):
    """Run an operation as a child's first, while its parent's locks are held. It must not touch a parent's socket."""
    release = hold_locks(*others)
    if (pid := os.fork()) == 0:
        try:
            faulthandler.register(signal.SIGALRM, chain=True)
            signal.alarm(20)
            peer = watch_sockets()
            operation()
            try:
                print(operation.__name__, "sent", peer.recv(200), file=sys.stderr, flush=True)
            except BlockingIOError:
                os._exit(0)
        except BaseException:
            traceback.print_exc()
        os._exit(1)
    release()
    assert os.waitpid(pid, 0)[1] == 0, operation.__name__
'''


@contextmanager
def store_url(kind, folder):
    """Yield the address of an empty store."""
    if kind == "sqlite":
        yield f"sqlite:///{folder}/jobs.db"
        return
    prepare = postgresqlkit.prepare if kind == "postgresql" else mariadbkit.prepare
    with shared.redis_database() if kind == "redis" else shared.database(kind, prepare) as found:
        yield found


def run_forking(program, url, *, hooks):
    """Run a program that has `in_child`, and its address as `url`. It must end well, and print no traceback."""
    command = [sys.executable, "-c", f"{PRELUDE}\nurl = os.environ['ADDRESS']\n{program}"]
    env = os.environ | {"ADDRESS": url, "HOOKS": "yes" if hooks else "no"}
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=90, check=False)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr, done.stderr
