"""A bulk cancel of waiting jobs includes those that wait for their key on a node."""

from __future__ import annotations

from prefetchkit import Busy
from storekit import pools

from callboard.queue import Queue


def test_cancel_of_waiting_jobs_reaches_prefetched_jobs_and_spares_the_holders(rig):
    busy = Busy(rig)
    queue = Queue(rig.store, "", "q")
    assert not queue.cancel_all(state="waiting", queue="other").done
    for dry_run in (True, False):
        assert "".join(sorted(queue.cancel_all(state="waiting", dry_run=dry_run).done)) == "efghij"
    assert sorted(one.id for one in rig.store.beat(busy.session, pools("q")).cancels) == ["e", "f"]
