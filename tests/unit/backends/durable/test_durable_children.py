"""A job's children and parent, as a user's test sees them."""

from __future__ import annotations

from durablekit import as_job, open_lab

import callboard


def test_a_test_sees_children_in_their_order_and_cancels_one():
    def ask(name):
        callboard.current_job().progress(0.5, "asked")
        return callboard.current_job().receive(name)

    def parent():
        for name in "abc":
            callboard.current_job().run(name, child.bind(name))

    child = as_job(ask)
    with open_lab() as lab:
        lab.start(parent, max_attempts=1)
        lab.send("a")
        lab.work()
        first, second = lab.queue.children(lab.id)
        assert (first.name, first.state, second.name, second.progress) == ("a", "completed", "b", (0.5, "asked"))
        assert lab.queue.job(second.job_id).parent == lab.id
        lab.queue.cancel(second.id)
        lab.work()
        assert [one.state for one in lab.queue.children(lab.id)] == ["completed", "cancelled"]


def test_a_retry_starts_a_cancelled_child_again_after_it_was_pruned():
    child = as_job(lambda: callboard.current_job().receive("go"))
    with open_lab() as lab:
        lab.start(lambda: callboard.current_job().run("child", child.bind()), strict=True)
        lab.queue.cancel(lab.queue.children(lab.id)[0].id)
        assert lab.work() == ["failed"]
        lab.queue.store.prune_finished()
        lab.queue.failed.retry(lab.id)
        lab.send("go")
        assert lab.finish() == "go"
