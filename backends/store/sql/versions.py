"""Versions of the schema, and what a store's two numbers mean for this callboard."""

from __future__ import annotations

from typing import Final, NamedTuple

from callboard.backends.store import refusals

SCHEMA_VERSION: Final = 13
"""Of the tables in schemas/."""
NEEDS_VERSION: Final = 13
"""The oldest version whose code may work on them. A version that only adds leaves it as it is."""
UNDER_WAY: Final = 1013
"""Stands for that number while `callboard migrate` carries a store over: no version may work on it then."""
_NEVER_RELEASED: Final = {11: 11, 1011: 11, 12: 12, 1012: 12}
"""Formats between two releases, by the numbers of whole and of half migrated stores: nothing carries them over."""


class Versions(NamedTuple):
    """What a database says of itself; both are 0 where it has no tables of ours.

    Attributes:
        has: the version of its tables, from `callboard_schema`.
        needs: the oldest version that may work on them, from `callboard_store`.
    """

    has: int = 0
    needs: int = 0

    @property
    def old(self) -> bool:
        """Whether `callboard migrate` has to carry it over, or has yet to finish that."""
        return 0 < self.has < NEEDS_VERSION or self.needs == UNDER_WAY


def readable_versions(name: str, has: list[object], needs: list[object]) -> Versions:
    """The versions from the rows of both tables.

    Raises:
        StoreError: Raised when they are no numbers, or those of a format that was never released.
        SchemaTooNew: Raised when a newer callboard has changed what this one needs.
    """
    if len(has) != 1 or not str(has[0]).isdecimal() or not all(isinstance(one, int) for one in needs):
        raise refusals.unreadable_version(name)
    found = Versions(int(str(has[0])), int(str(needs[0] if needs else has[0])))
    if between := _NEVER_RELEASED.get(found.has) or _NEVER_RELEASED.get(found.needs):
        raise refusals.never_released(name, between)
    if found.has > SCHEMA_VERSION and found.needs > SCHEMA_VERSION:
        raise refusals.too_new(name, found.has, SCHEMA_VERSION)
    return found


def has_tables(name: str, found: Versions) -> bool:
    """Return True if the database has tables that this version works on, False if it has none.

    Raises:
        SchemaTooOld: Raised when it has older ones, or is half migrated.
    """
    if found.old:
        raise refusals.too_old(name, begun=found.needs == UNDER_WAY)
    return bool(found.has)
