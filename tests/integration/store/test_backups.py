"""The copies that docs/production/stores.md names, made while jobs are pushed and run; restored, all goes on."""

from __future__ import annotations

import threading
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING, Self

import pytest
import storecopies
from kit import eventually
from sqlitekit import job, lead, node, outcome, run

from callboard.backends.clock import SystemClock
from callboard.config.stores import open_store
from callboard.core.cluster.fencing import next_number

if TYPE_CHECKING:
    from callboard.core.ports import JobStore

pytestmark = pytest.mark.slow

WAIT_S = 30.0
BEFORE = 400


class Pushing:
    """A thread that pushes two jobs in each operation, until it is left."""

    def __init__(self, store: JobStore) -> None:
        self._store, self._over, self.operations = store, threading.Event(), 0
        self._thread = threading.Thread(target=self._push)

    def _push(self) -> None:
        while not self._over.wait(0.002):
            self._store.push([job(f"{side}-{self.operations}") for side in ("left", "right")])
            self.operations += 1

    def __enter__(self) -> Self:
        self._thread.start()
        eventually(lambda: self.operations > 1, WAIT_S, "it pushes")
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join(WAIT_S)


@pytest.mark.parametrize("kind", storecopies.KINDS)
def test_a_copy_that_is_made_at_work_is_whole_and_can_be_worked_with(kind, tmp_path):
    with ExitStack() as ending:
        place = kind(tmp_path, ending)
        store = ending.enter_context(closing(open_store(place.url, SystemClock())))
        store.push([job(f"before-{number}") for number in range(BEFORE)])
        epoch, session = lead(store), node(store)
        store.finish(session, [outcome(taken) for taken in run(store, epoch, session, BEFORE // 2)])
        with Pushing(store) as pushing:
            operations = pushing.operations
            place.save()
        lost = max(lead(store, term).number for term in (2, 3))
        eventually(lambda: next_number(0, store.store_now_ms()) > lost, WAIT_S, "the time that a restore takes")
        with place.restored() as url, closing(open_store(url, SystemClock())) as copy:
            pairs = [
                [copy.job(f"{side}-{number}") is not None for side in ("left", "right")]
                for number in range(pushing.operations)
            ]
            assert all(left == right for left, right in pairs), "no act is there by half"
            assert all(left for left, _ in pairs[:operations]), "what was pushed before is there"
            (counts,) = copy.counts()
            assert (counts.completed, counts.ready) == (BEFORE // 2, BEFORE // 2 + 2 * sum(left for left, _ in pairs))
            epoch, session = lead(copy, 2, "boot-2"), node(copy, "n2")
            assert epoch.number > lost, "fencing tokens do not go back"
            assert copy.push([job("after"), job("before-0")]).new == 1
            taken = run(copy, epoch, session, counts.ready + 1)
            assert copy.finish(session, [outcome(one) for one in taken]).applied == len(taken) > 0
