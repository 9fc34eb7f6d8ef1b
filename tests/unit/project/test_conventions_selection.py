"""The rules by which `make test` and CI choose their tests."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections import Counter

import pytest
from kit import ROOT
from tiers import rules
from tiers.cases import EXECUTORS, Case


def tiers(implementations, function="test_y", **marks):
    """Return the cases in each tier, of a function that has the arguments a and b on each implementation."""
    cases = [Case(f"test_x.py::{function}[{on}-{value}]", (on,), **marks) for on in implementations for value in "ab"]
    found = {}
    for case, tier in rules.tiers_of(cases).items():
        found.setdefault(tier, []).append(case.id.partition("[")[2].rstrip("]"))
    return {tier: " ".join(names) for tier, names in found.items()}


def test_a_case_that_repeats_its_function_on_another_store_runs_later():
    assert tiers(("memory", "sqlite", "redis", "mysql")) == {
        "commit": "memory-a memory-b",
        "ci": "sqlite-a sqlite-b redis-a",
        "slow": "mysql-a",
        "weekly": "redis-b mysql-b",
    }


@pytest.mark.parametrize(
    ("marks", "expected"),
    [
        ({"is_contract": True}, "memory-a memory-b sqlite-a sqlite-b redis-a"),
        ({"is_contract": True, "store_agnostic": True}, "memory-a memory-b"),
        ({"is_contract": True, "marked": "ci"}, None),
        ({"marked": "commit"}, "memory-a memory-b sqlite-a sqlite-b redis-a redis-b"),
        ({"whole_matrix": True}, "memory-a memory-b sqlite-a sqlite-b redis-a redis-b"),
    ],
)
def test_markers_and_the_stores_contract_change_what_runs_before_a_commit(marks, expected):
    assert tiers(("memory", "sqlite", "redis"), **marks).get("commit") == expected


def test_a_store_agnostic_test_runs_on_one_server_and_each_gets_its_share():
    stores = ("sqlite", "sealed", "redis", "mariadb")
    in_ci = {tiers(stores, f"test_{number}", store_agnostic=True)["ci"] for number in range(30)}
    assert in_ci == {"sealed-a redis-a", "sealed-a mariadb-a"}


def test_a_test_runs_on_one_executor_which_get_their_shares_and_a_release_adds_the_others():
    found = [tiers(EXECUTORS, f"test_{number}") for number in range(30)]
    assert {one["commit"] for one in found} == {f"{name}-a {name}-b" for name in EXECUTORS}
    for one in found:
        assert one["slow"].split() == [f"{name}-a" for name in EXECUTORS if name not in one["commit"]]


@pytest.mark.parametrize(
    ("marks", "expected"),
    [
        ({"marked": "slow"}, "sqlite-a redis-b mysql-a"),
        ({"store_agnostic": True}, None),
        ({"marked": "slow", "store_agnostic": True}, "sqlite-a sqlite-b"),
        ({"marked": "slow", "whole_matrix": True}, "sqlite-a sqlite-b redis-a redis-b mysql-a mysql-b"),
        ({"marked": "weekly"}, None),
    ],
)
def test_a_release_adds_each_argument_and_each_store_that_differs_once(marks, expected):
    assert tiers(("sqlite", "redis", "mysql"), **marks).get("slow") == expected


def test_any_eight_slices_in_a_row_have_each_case_once_and_equal_shares_of_a_file():
    ids = [f"test_x.py::test_y[{number}]" for number in range(8 * 5)]
    slices = [rules.slice_of(ids, number) for number in range(1_421, 1_421 + rules.SLICES)]
    assert Counter(case for one in slices for case in one) == Counter(ids)
    assert {len(one) for one in slices} == {5}


def test_ci_counts_the_same_slices_and_nothing_is_run_a_second_time():
    script = (ROOT / ".ci" / "run").read_text() + (ROOT / "Makefile").read_text()
    assert f"% {rules.SLICES}))" in script
    assert not re.findall(r"--last-failed|--lf\b|--reruns", script)


MARKED = """
import pytest
pytestmark = [pytest.mark.parametrize("store", ["sqlite", "redis"]), pytest.mark.slow]
def test_as_its_file(store): ...
@pytest.mark.ci
@pytest.mark.slow("redis")
def test_slow_on_one(store): ...
@pytest.mark.slow
@pytest.mark.commit("redis")
def test_commit_on_one(store): ...
@pytest.mark.parametrize("mutant", ["", "planted"])
@pytest.mark.commit
def test_with_a_bug(store, mutant): ...
"""


def run_pytest(folder, text, *args):
    (folder / "test_x.py").write_text(text)
    (folder / "pytest.ini").write_text("[pytest]\nmarkers =\n commit\n ci\n slow\n weekly\n")
    env = os.environ | {"PYTHONPATH": str(ROOT / "tests"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tiers.plugin", "-v", *args],
        cwd=folder,
        env=env,
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.ci
@pytest.mark.parametrize(
    ("tier", "expected"),
    [
        ("commit", "commit_on_one[redis] with_a_bug[-sqlite] with_a_bug[-redis]"),
        ("ci", "slow_on_one[sqlite]"),
        ("slow", "as_its_file[sqlite] as_its_file[redis] slow_on_one[redis] commit_on_one[sqlite]"),
        ("weekly", "with_a_bug[planted-sqlite] with_a_bug[planted-redis]"),
    ],
)
def test_pytest_finds_each_case_under_the_nearest_marker_that_holds_for_it(tmp_path, tier, expected):
    assert re.findall(r"::test_(\S+) PASSED", run_pytest(tmp_path, MARKED, "-m", tier).stdout) == expected.split()


@pytest.mark.ci
def test_a_slice_is_a_part_of_the_chosen_tier(tmp_path):
    text = "import pytest\n@pytest.mark.parametrize('mutant', [0, 1] * 16)\ndef test_y(mutant): ..."
    assert " 2 passed, 30 deselected" in run_pytest(tmp_path, text, "-m", "weekly", "--slice=3").stdout


WITHOUT_SERVERS = """
import pytest
from tiers.untested import skip_reason

@pytest.mark.parametrize("server", ["redis", "etcd"])
def test_on(server): pytest.skip(skip_reason(server, "apt's lists are\\nmissing"))

def test_other(): pytest.skip("no browser")
"""


@pytest.mark.ci
def test_a_run_names_the_servers_that_it_lacked(tmp_path):
    run_pytest(tmp_path, WITHOUT_SERVERS, "--untested-to=line")
    assert (tmp_path / "line").read_text() == ("NOT TESTED, for lack of a server: etcd (1 skipped), redis (1 skipped).")


@pytest.mark.ci
def test_a_marker_that_names_no_store_is_refused(tmp_path):
    done = run_pytest(tmp_path, MARKED.replace('commit("redis")', 'commit("reddis")'))
    assert (done.returncode, "reddis" in done.stderr) == (pytest.ExitCode.USAGE_ERROR, True)
