"""Notes: rows beside the jobs, see `core/notes/values.py`."""

from __future__ import annotations

from typing import Final

from callboard.backends.store.sql.migrations import mariadb
from callboard.backends.store.sql.migrations.ddl import run

revision = "0011"
down_revision = "0010"
branch_labels = None
depends_on = None

# The key begins with the id and the index with the kind: so no planner takes one for the other.
_INDEX: Final = "CREATE INDEX callboard_notes_line ON callboard_notes (kind, line, place, id)"
_SQLITE: Final = (
    """CREATE TABLE callboard_notes (
        kind TEXT NOT NULL, id TEXT NOT NULL, version INTEGER NOT NULL, line TEXT NOT NULL, place INTEGER NOT NULL,
        data BLOB NOT NULL,
        PRIMARY KEY (id, kind)
    ) STRICT""",
    _INDEX,
)
_POSTGRESQL: Final = (
    """CREATE TABLE callboard_notes (
        kind text COLLATE "C" NOT NULL, id text COLLATE "C" NOT NULL, version bigint NOT NULL,
        line text COLLATE "C" NOT NULL, place bigint NOT NULL, data bytea NOT NULL,
        PRIMARY KEY (id, kind)
    )""",
    _INDEX,
)


def upgrade() -> None:
    """Add what is new."""
    run({"sqlite": _SQLITE, "postgresql": _POSTGRESQL, "mariadb": mariadb.NOTES})


def downgrade() -> None:
    """Not offered: nodes that are running may use what is new."""
    raise NotImplementedError("what is new may be in use; the version before works with this schema")
