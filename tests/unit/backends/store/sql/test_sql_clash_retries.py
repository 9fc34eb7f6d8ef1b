"""An operation that clashes with another transaction is tried again: more often if the tries are quick."""

from types import SimpleNamespace

import pytest

from callboard.backends.store.sql import tx
from callboard.backends.store.sql.dialect import Clash


@pytest.mark.parametrize(("try_s", "tries"), [(0.01, 10), (3.0, 5)], ids=["deadlocks", "lock timeouts"])
def test_the_last_clash_is_raised(monkeypatch, try_s, tries):
    tried = []
    monkeypatch.setattr(tx, "time", SimpleNamespace(monotonic=lambda: try_s * len(tried), sleep=lambda _: None))

    @tx.again
    def write(store):
        tried.append(store)
        raise Clash("deadlock")

    with pytest.raises(Clash):
        write(None)
    assert len(tried) == tries
