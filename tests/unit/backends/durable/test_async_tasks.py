"""The index of a loop's ready queue gives what a scan of it gives."""

import asyncio
import random
from contextvars import Context

from callboard.backends.interpreter.async_tasks import is_settled
from callboard.core.job import enter_job


def test_run_is_settled_exactly_when_none_of_its_callbacks_is_ready():
    loop, rng, pending, found = asyncio.new_event_loop(), random.Random(1), [0] * 60, []
    contexts = [Context() for _ in pending]
    for context in contexts:
        context.run(enter_job, object())

    def schedule(count):
        for run in rng.choices(range(len(pending)), k=count):
            pending[run] += 1
            loop.call_soon(callback, run, context=contexts[run])

    def callback(run):
        pending[run] -= 1
        schedule(rng.choice([0, 1, 2]) if len(found) < 2_000 else 0)
        found.append((is_settled(loop), not pending[run]))
        if not any(pending):
            loop.stop()

    schedule(80)
    loop.run_forever()
    loop.close()
    assert set(found) == {(True, True), (False, False)}
