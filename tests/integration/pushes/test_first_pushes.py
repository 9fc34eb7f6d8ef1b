"""A program's first push works wherever it comes from: a greenlet, a thread after the main one, or an exit handler."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import closing

import pinned
import pytest
from forkkit import STORES, store_url

import callboard

pytestmark = pytest.mark.slow

LATE = """
import atexit, os, sys, threading

def refuse(*_):
    raise RuntimeError("can't create new thread at interpreter shutdown")

def push():
    if when == "at exit":
        threading.Thread.start = refuse  # as from Python 3.12 on
    import asyncio, callboard

    mail, url = callboard.job(name="mail")(lambda: None), os.environ["STORE"]
    queue = callboard.connect(url)
    queue.push(mail.bind())
    queue.push(mail.bind(), delay=0.5)
    asyncio.run(queue.apush(mail.bind()))
    callboard.Client(url).queue.push(mail.bind())

when = sys.argv[1]
if when == "at exit":
    atexit.register(push)
else:
    threading.Thread(target=lambda: (threading.main_thread().join(), push())).start()
"""
HELD = """
import atexit, os

atexit.register(lambda: queue.push(mail.bind()))  # it runs after callboard's own handler, which closes the store

import callboard

mail, queue = callboard.job(name="mail")(lambda: None), callboard.connect(os.environ["STORE"])
"""
GREENLETS = """
import os, sys, warnings

if sys.argv[1] == "gevent":
    from gevent import monkey, pool

    monkey.patch_all(thread=sys.argv[2] == "green")
    greenlets = pool.Pool()
else:
    warnings.simplefilter("ignore")  # that eventlet is deprecated
    import eventlet

    eventlet.monkey_patch(all=True, thread=sys.argv[2] == "green")
    greenlets = eventlet.GreenPool()

import callboard

@callboard.job(name="mail")
def mail(): ...

def push(number):
    queue = callboard.connect(os.environ["STORE"])
    for delay in (0.5, None):  # a delayed push notifies the leader
        queue.push(mail.bind(), delay=delay)

list(greenlets.imap(push, range(40)))  # more than a pool has connections
"""
CLOSES = (
    GREENLETS.partition("def push")[0]
    + """
import contextlib

with contextlib.closing(callboard.connect(os.environ["STORE"])) as queue, contextlib.suppress(TimeoutError):
    queue.result(queue.push(mail.bind()), timeout=1)
"""
)


def stored_by(program, url, *arguments, **variables):
    """Run a program, which must end quietly, and return the number of jobs in the store."""
    env = os.environ | {"STORE": url, **variables}
    command = [sys.executable, "-c", program, *arguments]
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr, done.stderr
    with closing(callboard.connect(url)) as queue:
        return queue.stats().total_jobs


@pytest.mark.parametrize("when", ["after main", "at exit"])
@pytest.mark.parametrize("kind", STORES)
def test_a_first_push_while_python_shuts_down(kind, when, tmp_path):
    with store_url(kind, tmp_path) as url:
        assert stored_by(LATE, url, when) == 4


@pytest.mark.parametrize("kind", STORES)
def test_an_exit_handler_pushes_to_a_queue_that_was_opened_after_its_registration(kind, tmp_path):
    with store_url(kind, tmp_path) as url:
        assert stored_by(HELD, url) == 1


@pytest.mark.linux
@pytest.mark.parametrize("threads", ["green", "native"])
@pytest.mark.parametrize("library", ["gevent", "eventlet"])
@pytest.mark.parametrize("kind", STORES)
def test_first_pushes_from_many_greenlets(kind, library, threads, tmp_path):
    with store_url(kind, tmp_path) as url:
        assert stored_by(GREENLETS, url, library, threads, PYTHONPATH=pinned.packages("broker-addons")) == 80


@pytest.mark.linux
@pytest.mark.parametrize("library", ["gevent", "eventlet"])
@pytest.mark.parametrize("kind", STORES)
def test_a_queue_that_has_waited_for_a_result_closes_among_greenlets(kind, library, tmp_path):
    with store_url(kind, tmp_path) as url:
        assert stored_by(CLOSES, url, library, "green", PYTHONPATH=pinned.packages("broker-addons")) == 1
