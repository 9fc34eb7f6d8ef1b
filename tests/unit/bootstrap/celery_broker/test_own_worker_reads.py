"""How often a task's fence and a worker's sidecar read the store."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from callboard.backends.system import NS
from callboard.celery_broker import fencing, sidecar_catalog
from callboard.celery_broker.sidecar_protocol import WorkerSpec
from callboard.core.errors import StoreUnavailable
from callboard.core.records import Token


def test_progress_waits_for_an_unreachable_store_only_now_and_then(monkeypatch):
    store = Mock(job=Mock(side_effect=StoreUnavailable("timeout")))
    monkeypatch.setattr(fencing, "default_queue", lambda: SimpleNamespace(store=store))
    monkeypatch.setattr(fencing, "boot_ns", lambda: NS)
    fence = fencing.Fence("job", Token(1, 1), at_most_once=True, lease_boot_s=0.0)
    with fence.applied():
        for _ in range(3):
            fence.check_if_reachable()
        assert store.job.call_count == 1
        with pytest.raises(StoreUnavailable):
            fence.check()

        store.job = Mock(return_value=None)
        monkeypatch.setattr(fencing, "boot_ns", lambda: 100 * NS)
        with pytest.raises(fencing.TaskLost):
            fence.check_if_reachable()


def test_priorities_are_read_less_often_until_the_worker_gets_a_task(monkeypatch):
    wake = Mock()
    monkeypatch.setattr(sidecar_catalog, "next_priorities", lambda *_: {"a": -5})
    writer = sidecar_catalog.CatalogWriter(WorkerSpec(1, 1, ["a", "b"], {}, [], 0, (), {}), pytest.fail)
    monkeypatch.setattr(writer, "_wake", wake)
    pauses_s = []

    def wait(pause_s):
        pauses_s.append(pause_s)
        if len(pauses_s) in (6, 7):
            writer.saw_priority()
            assert wake.set.call_count == 1  # only the long pause is cut short
        if len(pauses_s) == 8:
            writer.stop()

    wake.wait = wait
    writer.run(Mock(known_jobs=[]))
    assert pauses_s == [0.1, 0.2, 0.4, 0.8, 1.0, 1.0, 0.1, 0.1]
