"""Random posts and operator's actions on a serial key's inbox agree with the reference model."""

from __future__ import annotations

import random

import pytest
from durablekit import as_job, open_lab
from inbox_model import InboxModel

import callboard
from callboard.core.durable import inbox
from callboard.pushes import posts

ACTIONS = ["post"] * 8 + ["wait", "wait", "cancel", "retry", "retry", "forget", "purge"]


def reader_of(lab, *, is_async):
    failed = set()

    def act(job, taken):
        if "continue" in taken[-1]:
            job.continue_as_new()
        if "fail" in taken[-1] and job.job_id not in failed:
            failed.add(job.job_id)
            raise callboard.PermanentError("once")
        lab.did.append(taken)

    def read(count):
        act(job := callboard.current_job(), job.take_many("batch", count))

    async def aread(count):
        act(job := callboard.current_job(), await job.atake_many("batch", count))

    return as_job(aread if is_async else read, serial="key")


def check(seed, lab):
    rng, model, queue, reader = random.Random(seed), InboxModel(), lab.queue, reader_of(lab, is_async=seed % 4 == 3)
    for number in range(30):
        if (action := rng.choice(ACTIONS)) == "post":
            value = f"{number} {rng.choice(['', '', 'fail', 'continue', 'fail continue'])}"
            count, post_id = rng.randint(1, 3), rng.choice([None, None, None, "a", "b"])
            index = model.post(value, count, post_id)
            reader_id = queue.post(reader.bind(count), value, id=post_id)
            assert index is None or reader_id == queue.store.pushed[index].id, f"another reader: {seed=}, {number=}"
            if rng.random() < 0.3:
                continue
        else:
            if action == "cancel" and model.reader:
                queue.cancel(queue.store.pushed[-1].id)
            elif action == "forget":
                inbox.clear(queue.store, inbox.inbox_id_of_key("key"))
            elif action == "purge":
                callboard.Client().purge("default")
            if (index := getattr(model, action)()) is not None:
                queue.failed.retry(queue.store.pushed[index].id)
        model.work()
        lab.work(3600 * (action == "wait"))
        states = queue.store.job_states(ids := [job.id for job in queue.store.pushed])
        ends = [states[one].name.lower().replace("waiting", "live") if one in states else "gone" for one in ids]
        assert (seed, number, lab.did, ends) == (seed, number, model.effects, [one.state for one in model.readers])
        assert (queue.inbox(ids[-1]).messages if model.reader else []) == model.messages


def check_all(seeds):
    for seed in seeds:
        with open_lab() as lab:
            check(seed, lab)


@pytest.mark.parametrize("seeds", [range(4), pytest.param(range(4, 80), marks=pytest.mark.slow)], ids=["few", "many"])
def test_readers_of_a_key_agree_with_the_model(seeds):
    check_all(seeds)


@pytest.mark.slow
def test_an_engine_that_gives_a_repeated_post_the_current_reader_differs(monkeypatch):
    monkeypatch.setattr(posts._Post, "_first_reader", lambda _, head, origin: head.reader or origin)
    with pytest.raises(AssertionError, match="another reader"):
        check_all(range(80))
