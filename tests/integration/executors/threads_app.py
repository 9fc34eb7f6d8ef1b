"""Jobs that work with threads; each imports its pool itself, as a module that is loaded late does."""

from __future__ import annotations

import asyncio
import os
import random
import subprocess
import threading

import callboard

_lasting = {}


def who(number=0):
    """The job that this thread works for, and its attempt."""
    context = callboard.current_job()
    context.progress(1.0, f"thread {number}")
    return [context.job_id, context.attempt]


class Works(callboard.Job):
    """Asks its own object, as a method that runs in a thread does."""

    way: str

    def handle(self):
        return _WAYS[self.way](self.probe)

    def probe(self, number=0):
        assert self.attempts == self.context.attempt
        return who(number)


@callboard.job
async def awaits_threads():
    """As asyncio's own and a loop's executor do it; the second one lasts as long as the loop."""
    loop = asyncio.get_running_loop()
    return [await asyncio.to_thread(who), await loop.run_in_executor(None, who)]


def _thread(probe):
    seen = []
    thread = threading.Thread(target=lambda: seen.append(probe()))
    thread.start()
    thread.join()
    return seen


def _futures(probe):
    from concurrent.futures import ThreadPoolExecutor  # noqa: PLC0415 - see above

    pool = _lasting.setdefault("futures", ThreadPoolExecutor(1))
    return [*pool.map(probe, range(2)), pool.submit(probe).result()]


def _processing(probe):
    from multiprocessing.pool import ThreadPool  # noqa: PLC0415 - see above

    pool = _lasting.setdefault("processing", ThreadPool(1))
    return [*pool.map(probe, range(2)), *pool.imap(probe, range(2)), pool.apply(probe), *pool.starmap(probe, [(1,)])]


_WAYS = {"thread": _thread, "futures": _futures, "processing": _processing}


@callboard.job
def calls_by_keyword():
    """Call each function that a worker process patches, with the original's parameter names."""
    from concurrent.futures import ThreadPoolExecutor  # noqa: PLC0415 - see above
    from multiprocessing.pool import ThreadPool  # noqa: PLC0415 - see above

    with ThreadPool(1) as pool, ThreadPoolExecutor() as executor:
        seen = [
            pool.apply_async(func=who, args=(1,)).get(),
            pool.apply(func=who),
            *pool.map(func=who, iterable=[1]),
            *pool.imap(func=who, iterable=[1]),
            *pool.imap_unordered(func=who, iterable=[1]),
        ]
        names = {"fn": 1, "func": 2, "function": 3, "pool": 4, "self": 5}
        assert executor.submit(dict, **names).result() == names
    threading.Thread.start(self=threading.Thread())
    process = subprocess.Popen(args=["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert (process.communicate(input=b"x", timeout=60)[0], subprocess.Popen.wait(self=process)) == (b"x", 0)
    os.chdir(path=".")
    assert os.system(command="true") == 0
    random.seed(a=1)

    async def in_a_loop():
        asyncio.get_running_loop().call_at(when=0, callback=int)
        cat = await asyncio.create_subprocess_exec("cat", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert (await cat.communicate(input=b"x"))[0] == b"x"

    asyncio.run(in_a_loop())
    return seen
