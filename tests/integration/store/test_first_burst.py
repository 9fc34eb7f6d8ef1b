"""A burst of pushes ends on the one open connection while no other can be opened."""

from __future__ import annotations

import os
import subprocess
import sys
from urllib.parse import unquote, urlsplit

import pinned
import pytest
from hostedkit import KINDS, hosted
from servers import shared

pytestmark = [pytest.mark.slow, pytest.mark.linux]
WAIT_S = 60.0
PROGRAM = """
import sys

way = sys.argv[1]
if way == "gevent":
    from gevent import monkey

    monkey.patch_all()

import asyncio, os, threading
from concurrent.futures import ThreadPoolExecutor

import callboard
from callboard.backends import passwords
from callboard.backends.interrupts import Loan

in_burst, is_connecting = threading.Event(), threading.Event()


def token():
    if in_burst.is_set():
        is_connecting.set()
        threading.Event().wait()  # the process has to exit all the same
    return os.environ["TOKEN"]


@callboard.job(name="mail")
def mail(n): ...


def push(n):
    return queue.push(mail.bind(n), id=f"{way}:{n}", priority=n)


async def push_from_tasks():
    return await asyncio.gather(*(queue.apush(mail.bind(n), id=f"{way}:{n}", priority=n) for n in range(8)))


passwords.TIMEOUT_S = 3_600
passwords.register(os.environ["STORE"], passwords.PasswordFunction("token", token))
queue = callboard.connect(os.environ["STORE"])
if way == "fork" and os.fork():
    sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))
push(9)
pool, loan = queue.store.pool, Loan()
borrow, give_back = (pool.borrow, pool.give_back) if hasattr(pool, "borrow") else (pool._borrow, pool._give_back)
pool.drop_idle()
borrow(loan)
in_burst.set()
with ThreadPoolExecutor(8) as threads:
    if way == "asyncio":
        pushes = [threads.submit(asyncio.run, push_from_tasks())]
    else:
        pushes = [threads.submit(push, n) for n in range(8)]
    is_connecting.wait()
    give_back(loan, sound=True)
    for one in pushes:
        one.result()
print(sum(queue.store.job(f"{way}:{n}") is not None for n in range(8)))
"""
GREENLETS = """
import os, sys

if sys.argv[1] == "gevent":
    from gevent import monkey, pool

    monkey.patch_all(thread=sys.argv[2] == "green")
    greenlets = pool.Pool()
else:
    import warnings

    warnings.simplefilter("ignore")  # that eventlet is deprecated
    import eventlet

    eventlet.monkey_patch(all=True, thread=sys.argv[2] == "green")
    greenlets = eventlet.GreenPool()

import callboard
from callboard.backends.interrupts import Loan

pool = callboard.connect(os.environ["STORE"]).store.pool


def call(_):
    connection, _ = pool._borrow(Loan())
    connection.send_command("PING")
    return connection.read_response()


print(list(greenlets.imap(call, range(5))).count(b"PONG"))
"""
FIRST_PUSHES = (
    GREENLETS.partition("from callboard.backends")[0]
    + """

@callboard.job(name="mail")
def mail(n): ...


print(len(set(greenlets.imap(mail.push, range(5)))), callboard.connect().stats().total_jobs)
"""
)


@pytest.mark.parametrize("way", ["threads", "asyncio", "gevent", "fork"])
@pytest.mark.parametrize("kind", KINDS)
def test_a_burst_does_not_wait_for_new_connections(kind, way):
    with hosted(kind) as server:
        password = urlsplit(server.url).password
        env = os.environ | {"STORE": server.url.replace(f":{password}@", "@"), "TOKEN": unquote(password)}
        if way == "gevent":
            env["PYTHONPATH"] = pinned.packages("gunicorn")
        command = [sys.executable, "-c", PROGRAM, way]
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=WAIT_S, check=False)
    assert (done.returncode, done.stdout) == (0, "8\n"), done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("threads", ["green", "native"])
@pytest.mark.parametrize("library", ["gevent", "eventlet"])
def test_greenlets_grow_a_pool_whether_threads_are_patched_or_not(library, threads):
    with shared.redis_database() as url:
        env = os.environ | {"STORE": url, "PYTHONPATH": pinned.packages("broker-addons")}
        command = [sys.executable, "-c", GREENLETS, library, threads]
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=WAIT_S, check=False)
    assert (done.returncode, done.stdout) == (0, "5\n"), done.stderr


@pytest.mark.parametrize("library", ["gevent", "eventlet"])
@pytest.mark.parametrize("kind", KINDS)
def test_greenlets_make_their_first_pushes_at_once_while_threads_are_not_patched(kind, library):
    with hosted(kind) as server:
        env = os.environ | {"CALLBOARD_STORE": server.url, "PYTHONPATH": pinned.packages("broker-addons")}
        command = [sys.executable, "-c", FIRST_PUSHES, library, "native"]
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=WAIT_S, check=False)
    assert (done.returncode, done.stdout) == (0, "5 5\n"), done.stderr
