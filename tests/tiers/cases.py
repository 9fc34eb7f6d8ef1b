"""A test case as plain values, which is all that the rules of selection need."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

STORES = ("memory", "sealed", "sqlite", "postgresql", "mariadb", "mysql", "redis")
CLUSTER_BACKENDS = ("etcd", "consul", "zookeeper")
"""Those that are no store, too."""
EXECUTORS = ("process", "thread", "asyncio")
IMPLEMENTATIONS = frozenset((*STORES, *CLUSTER_BACKENDS, *EXECUTORS))


@dataclass(frozen=True)
class Case:
    """One test function with one set of parameters.

    Attributes:
        id: pytest's node id, such as tests/unit/test_a.py::test_b[redis-3].
        runs_on: the stores, cluster backends and executors among its parameters.
        slow: whether a marker `slow` holds for it.
        smoke: whether a marker `smoke` does.
        quick: whether a marker `quick` does.
        mutant: whether it plants a bug, and so tests a test.
    """

    id: str
    runs_on: tuple[str, ...] = ()
    slow: bool = False
    smoke: bool = False
    mutant: bool = False
    quick: bool = False

    @property
    def function(self) -> str:
        return self.id.partition("[")[0]

    @property
    def name(self) -> str:
        """The function without its folder, such as test_a.py::test_b. Test files have unique names."""
        return self.function.rpartition("/")[2]

    @property
    def variant(self) -> str:
        """The name, and what it runs on."""
        return " ".join((self.name, *self.runs_on))

    @property
    def arguments(self) -> tuple[str, ...]:
        """The words of its parameters, without what it runs on."""
        return tuple(word for word in self.id.partition("[")[2][:-1].split("-") if word and word not in self.runs_on)

    @property
    def file(self) -> str:
        return self.id.partition("::")[0]

    @property
    def folder(self) -> str:
        return self.file.removeprefix("tests/").partition("/")[0]


def case_of(item: pytest.Item) -> Case:
    """Return the case of a collected test."""
    params = item.callspec.params if hasattr(item, "callspec") else {}
    runs_on = tuple(value for value in params.values() if type(value) is str and value in IMPLEMENTATIONS)
    applies_mutants = item.name == "test_every_mutant_applies"
    of_mutants = "mutants" in item.path.name and not applies_mutants
    return Case(
        item.nodeid,
        runs_on,
        slow=_holds(item, "slow", runs_on),
        smoke=applies_mutants or _holds(item, "smoke", runs_on),
        quick=_holds(item, "quick", runs_on),
        mutant=of_mutants or bool(params.get("mutant")),
    )


def _holds(item: pytest.Item, marker: str, runs_on: tuple[str, ...]) -> bool:
    """Return whether the test has the marker, either bare or with all that this case runs on among its arguments."""
    marks = list(item.iter_markers(marker))
    if unknown := {name for mark in marks for name in mark.args} - IMPLEMENTATIONS:
        raise pytest.UsageError(f"{item.nodeid}: {marker}() names {unknown}; it takes {sorted(IMPLEMENTATIONS)}")
    return any(not mark.args or (runs_on and set(runs_on) <= set(mark.args)) for mark in marks)
