"""Notes which test reaches a mutant's statement, in any process that the test has started.

Each note is written at once, so a node that is killed loses none. coverage.py would lose those, and doesn't know for
which test a node's process runs.
"""

import os
import sys

LOG = os.path.join(sys.prefix, "reached")  # noqa: PTH118 - some tests count what importing callboard loads
_noted: set[str] = set()


def reach(statement: int) -> None:
    """Note the current test, once."""
    note = f"{statement} {os.environ.get('PYTEST_CURRENT_TEST', '').rpartition(' (')[0]}\n"
    if note in _noted:
        return
    try:
        with open(LOG, "a", encoding="utf-8") as log:  # noqa: PTH123 - as above
            log.write(note)
    except OSError:  # some tests use up the file descriptors, or become another user
        return
    _noted.add(note)
