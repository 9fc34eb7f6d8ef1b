"""A command that takes long does not keep the leader from leading, whichever way it came."""

from __future__ import annotations

import threading

from callboard.actors.framework.directory import ask_later
from callboard.core.messages import Done, ForgetFailed, PurgeQueue, RetryAllFailed


def test_jobs_go_on_while_a_node_carries_out_a_bulk_command(bench):
    node = bench.node()
    node.events.wait("dispatcher.term_begun")
    go, answered, answers = threading.Event(), threading.Event(), []
    purge = bench.store.purge

    def slow(queue, progress=None, **whose):
        assert go.wait(20)
        return purge(queue, progress, **whose)

    def answer(found):
        answers.append(found)
        if len(answers) == 3:
            answered.set()

    bench.store.purge = slow
    bench.push(3, queue="old", prefix="old")
    for order in (PurgeQueue("old"), ForgetFailed(None), RetryAllFailed()):
        ask_later(node.parts.directory.ref("dispatcher"), order, answer)
    bench.push(50)
    bench.wait_completed(50)
    assert answers == []
    go.set()
    assert answered.wait(20)
    assert answers == [Done(3), Done(0), Done(0)]
    assert node.events.named("dispatcher.term_ended") == []
