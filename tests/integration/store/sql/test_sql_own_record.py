"""Foreign data in the one row on which all operations of a SQL server's store depend.

SQLite's has a clock, too: test_hostile_rows.py. Redis' record: test_redis_hostile.py.
"""

from __future__ import annotations

from contextlib import closing

import pytest
from mariadbkit import asked
from postgresqlkit import edit
from servers import shared
from storesteps import claim, node_of, plan

from callboard.backends.clock import SystemClock
from callboard.config.stores import migrate_store, open_store
from callboard.core.errors import StoreError


@pytest.mark.parametrize(("column", "number"), [("epoch", 2**62), ("epoch", -1), ("term_number", 2**63 - 1)])
@pytest.mark.parametrize(("kind", "write"), [("postgresql", edit), ("mariadb", asked)])
def test_an_absurd_number_in_it_is_a_clear_error(kind, write, column, number):
    with shared.database(kind, migrate_store) as url, closing(open_store(url, SystemClock())) as store:
        epoch, session = store.begin_term(claim()), node_of(store)
        write(url, f"UPDATE callboard_store SET {column} = {number}")  # noqa: S608 - ours
        for operation in (lambda: store.assign(epoch, plan(session, 1)), store.counts, store.fence, store.sessions):
            with pytest.raises(StoreError, match=r"own record says .* restore the store from a copy"):
                operation()
