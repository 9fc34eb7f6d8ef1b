"""Jobs with an eta are due at that instant, however long their pushes take, and so keep their order."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING

import pytest
from durable_rig import Days

import callboard
from callboard.core.storage.store_clock import instant

if TYPE_CHECKING:
    from storekit import Rig

POSTED: list[int] = []


@callboard.job(name="eta.post")
def post(number: int) -> None:
    POSTED.append(number)


@pytest.mark.ci
@pytest.mark.commit("sealed")
@pytest.mark.parametrize("options", [{"serial": "account"}, {}, {"limit": "bank"}], ids=["serial", "plain", "limit"])
def test_pushes_with_one_eta_run_then_and_in_order(rig: Rig, monkeypatch, options):
    cluster, clock_ms = Days(rig), rig.store.store_now_ms
    queue, eta = cluster.queue, instant(clock_ms()) + timedelta(seconds=100)
    POSTED.clear()
    with monkeypatch.context() as patch:
        for first in (0, 4):
            patch.setattr(rig.store, "store_now_ms", lambda lag_ms=9_000 - 1_000 * first: clock_ms() - lag_ms)
            queue.push(post.bind(first), eta=eta, **options)
            queue.push_many([post.bind(first + 1), post.bind(first + 2)], eta=eta, **options)
            queue.later(eta, callboard.Workflow("one").add("post", post.bind(first + 3), **options))
    assert cluster.work(50) == 0  # the leader sees the workflows late
    assert cluster.work(49.5) == 0
    cluster.work(0.5)
    assert list(range(8)) == POSTED
