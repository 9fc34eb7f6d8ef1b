"""A test case as plain values, which is all that the rule of the matrix needs."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

TIERS = ("commit", "ci", "slow", "weekly")
"""Each is a marker."""
STORES = ("memory", "sealed", "sqlite", "postgresql", "mariadb", "mysql", "redis")
CLUSTER_BACKENDS = ("etcd", "consul", "zookeeper")
"""Those that are no store, too."""
EXECUTORS = ("process", "thread", "asyncio")
IMPLEMENTATIONS = frozenset((*STORES, *CLUSTER_BACKENDS, *EXECUTORS))
_PRECEDENCE = ("commit", "weekly", "slow", "ci")
"""Among the markers of one function, or of one file."""


@dataclass(frozen=True)
class Case:
    """One test function with one set of parameters.

    Attributes:
        id: pytest's node id, such as tests/unit/test_a.py::test_b[redis-3].
        runs_on: the stores, cluster backends and executors among its parameters.
        marked: the one of TIERS that is written for it, if any.
        store_agnostic: whether it has that marker.
        whole_matrix: likewise.
        is_contract: whether it has the fixture `rig`, and so says what every store must do.
    """

    id: str
    runs_on: tuple[str, ...] = ()
    marked: str | None = None
    store_agnostic: bool = False
    whole_matrix: bool = False
    is_contract: bool = False

    @property
    def function(self) -> str:
        return self.id.partition("[")[0]

    @property
    def arguments(self) -> tuple[str, ...]:
        """The words of its parameters, without what it runs on."""
        return tuple(word for word in self.id.partition("[")[2][:-1].split("-") if word and word not in self.runs_on)

    @property
    def file(self) -> str:
        return self.id.partition("::")[0]


def case_of(item: pytest.Item) -> Case:
    """Return the case of a collected test."""
    params = item.callspec.params if hasattr(item, "callspec") else {}
    runs_on = tuple(value for value in params.values() if type(value) is str and value in IMPLEMENTATIONS)
    return Case(
        item.nodeid,
        runs_on,
        marked="weekly" if params.get("mutant") else _nearest_tier(item, runs_on),
        store_agnostic=bool(item.get_closest_marker("store_agnostic")),
        whole_matrix=bool(item.get_closest_marker("whole_matrix")),
        is_contract="rig" in getattr(item, "fixturenames", ()),
    )


def _nearest_tier(item: pytest.Item, runs_on: tuple[str, ...]) -> str | None:
    """Return the tier that is written on the test, else on its file. A marker with names holds for cases on those."""
    for node in item.iter_parents():
        marks = [mark for mark in node.own_markers if mark.name in TIERS]
        if unknown := {name for mark in marks for name in mark.args} - IMPLEMENTATIONS:
            raise pytest.UsageError(f"{item.nodeid}: a marker names {unknown}; it takes {sorted(IMPLEMENTATIONS)}")
        if names := [mark.name for mark in marks if not mark.args or (runs_on and set(runs_on) <= set(mark.args))]:
            return min(names, key=_PRECEDENCE.index)
    return None
