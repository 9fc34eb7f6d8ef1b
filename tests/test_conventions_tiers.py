"""`make test` leaves out no store, cluster backend, executor, feature or promise.

It needs all tests collected, so it lies where only a run of all folders finds it.
"""

from __future__ import annotations

import re
from pathlib import PurePath

import pytest
from kit import ROOT
from tiers.cases import CLUSTER_BACKENDS, EXECUTORS, IMPLEMENTATIONS, STORES
from tiers.plugin import CHOICE

SHARED = sorted({*STORES, *CLUSTER_BACKENDS} - {"memory", "sealed"})
"""Those that several processes can use."""
FEATURES = (
    *SHARED,
    "actors",
    "agents",
    "api",
    "celery",
    "cli",
    "cluster",
    "config",
    "control",
    "distributed",
    "django",
    "docs",
    "durable",
    "erasure",
    "examples",
    "execution",
    "executors",
    "kv",
    "leader",
    "limits",
    "migration",
    "monitoring",
    "pushes",
    "reads",
    "runtime",
    "scheduling",
    "security",
    "system",
    "testing",
    "web",
    "workflows",
)


def promises():
    """Return the names of each promise's test files; a row without a number belongs to the one above."""
    files, number = {}, ""
    for first, tests in re.findall(
        r"^\|([^|]*)\|[^|]*\|([^|]*)\|$", (ROOT / "docs/internals/testing.md").read_text(), re.MULTILINE
    ):
        number = first.strip() or number
        if re.fullmatch(r"[GS]\d+", number):
            files.setdefault(number, set()).update(re.findall(r"test_\w+\.py", tests))
    return files


@pytest.fixture(scope="module")
def tiers(pytestconfig):
    if [(pytestconfig.invocation_params.dir / arg).resolve() for arg in pytestconfig.args] != [ROOT / "tests"]:
        pytest.skip("it needs all tests: pytest -k conventions_tiers")
    return pytestconfig.stash[CHOICE].tiers


@pytest.fixture(scope="module")
def chosen(tiers):
    return [case for case, tier in tiers.items() if tier == "commit"]


def runs_on(cases, folder):
    return {name for case in cases if case.file.startswith(f"tests/{folder}/") for name in case.runs_on}


def test_the_contracts_run_on_each_store_backend_and_executor(chosen):
    assert runs_on(chosen, "conformance") >= {*STORES, *CLUSTER_BACKENDS}
    assert runs_on(chosen, "integration") >= set(EXECUTORS)


def test_a_leader_is_killed_on_each_store_and_backend(chosen):
    assert runs_on([case for case in chosen if "test_fault_failover" in case.file], "faults") >= set(SHARED)


def test_each_store_and_backend_of_the_source_is_known():
    folders = [ROOT / "backends" / name for name in ("store", "store/sql", "cluster")]
    packages = {path.parent.name for folder in folders for path in folder.glob("*/__init__.py")}
    assert packages - {"sql", "server", "migration"} <= IMPLEMENTATIONS


def test_each_feature_has_cases(chosen):
    assert set(FEATURES) <= {word for case in chosen for word in (*case.runs_on, *re.split(r"[/_.]", case.file))}


def test_each_promise_has_cases(chosen):
    files = {PurePath(case.file).name for case in chosen}
    assert {"G1", "G17", "S1", "S9"} <= promises().keys()
    assert [number for number, named in promises().items() if not named & files] == []


@pytest.mark.parametrize(
    "name", ["test_web_browser.py", "test_sim_protocol.py::test_every_promise_holds", "test_upgrade_stored.py"]
)
def test_a_browser_the_simulation_and_released_data_have_cases(chosen, name):
    assert any(f"/{name}" in case.function for case in chosen)


def test_only_what_is_marked_weekly_waits_a_week_for_its_first_run(tiers):
    in_a_release = {case.function for case, tier in tiers.items() if tier != "weekly"}
    assert {case.function for case in tiers if case.marked != "weekly"} <= in_a_release
