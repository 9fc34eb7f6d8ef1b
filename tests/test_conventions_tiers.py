"""`make test` leaves out no store, cluster backend, executor, feature or promise.

It needs all tests collected, so it lies where only a run of all folders finds it.
"""

from __future__ import annotations

import re
from pathlib import PurePath

import pytest
from kit import ROOT
from tiers import extra, rules
from tiers.cases import CLUSTER_BACKENDS, EXECUTORS, IMPLEMENTATIONS, STORES
from tiers.features import FEATURES, is_about
from tiers.plugin import COLLECTED

SHARED = sorted({*STORES, *CLUSTER_BACKENDS} - {"memory", "sealed"})
"""Those that several processes can use."""


def promises():
    """Return the names of each promise's test files; a row without a number belongs to the one above."""
    files, number = {}, ""
    for first, tests in re.findall(
        r"^\|([^|]*)\|[^|]*\|([^|]*)\|$", (ROOT / "docs/internals/promises.md").read_text(), re.MULTILINE
    ):
        number = first.strip() or number
        if re.fullmatch(r"[GS]\d+", number):
            files.setdefault(number, set()).update(re.findall(r"test_\w+\.py", tests))
    return files


@pytest.fixture(scope="module")
def collected(pytestconfig):
    if [(pytestconfig.invocation_params.dir / arg).resolve() for arg in pytestconfig.args] != [ROOT / "tests"]:
        pytest.skip("it needs all tests: pytest -k conventions_tiers")
    return pytestconfig.stash[COLLECTED]


@pytest.fixture(scope="module")
def quick(collected):
    ids = rules.quick(collected)
    return [case for case in collected if case.id in ids]


def runs_on(cases, folder):
    return {name for case in cases if case.folder == folder for name in case.runs_on}


def test_the_contracts_run_on_each_store_backend_and_executor(quick):
    assert runs_on(quick, "conformance") >= {*STORES, *CLUSTER_BACKENDS}
    assert runs_on(quick, "integration") >= set(EXECUTORS)


def test_a_leader_is_killed_on_each_store_and_backend(quick):
    assert runs_on([case for case in quick if "test_fault_failover" in case.file], "faults") >= set(SHARED)


def test_each_store_and_backend_of_the_source_is_known():
    folders = [ROOT / "backends" / name for name in ("store", "store/sql", "cluster")]
    packages = {path.parent.name for folder in folders for path in folder.glob("*/__init__.py")}
    assert packages - {"sql", "server", "migration"} <= IMPLEMENTATIONS


def test_each_feature_has_cases(quick):
    assert [name for name in FEATURES if not any(is_about(case, name) for case in quick)] == []


def test_each_promise_has_cases(quick):
    files = {PurePath(case.file).name for case in quick}
    assert {"G1", "G17", "S1", "S9"} <= promises().keys()
    assert [number for number, named in promises().items() if not named & files] == []


def test_the_slices_are_all_the_rest(collected, quick):
    chosen = set(quick)
    rest = [case for case in collected if case not in chosen]
    sliced = [case.id for number in range(extra.SLICES) for case in extra.slice_of(rest, number)]
    assert sorted(sliced) == sorted(case.id for case in rest)
