"""The rules by which `make test` and CI choose their tests."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections import Counter

import pytest
from kit import ROOT
from tiers import extra, probes, rules, worth
from tiers.cases import EXECUTORS, Case
from tiers.features import features_of


def matrix(function, implementations, values=("a", "b"), **marks):
    return [Case(f"tests/{function}[{name}-{value}]", (name,), **marks) for name in implementations for value in values]


def quick(cases):
    return sorted(name.partition("[")[2].rstrip("]") for name in rules.quick(cases))


@pytest.mark.parametrize("file", ["conformance/test_store_x.py", "integration/test_x.py"])
def test_a_test_runs_on_each_store_and_a_server_gets_one_set_of_parameters(file):
    cases = matrix(f"{file}::test_y", ("sqlite", "redis", "mariadb"))
    assert quick(cases) == ["mariadb-a", "redis-a", "sqlite-a", "sqlite-b"]


def test_a_feature_of_the_core_runs_on_one_server_and_each_gets_its_share():
    stores = ("sqlite", "sealed", "redis", "mariadb")
    chosen = [quick(matrix(f"conformance/test_store_durable.py::test_{number}", stores)) for number in range(30)]
    assert {tuple(one) for one in chosen} == {(f"{name}-a", "sealed-a", "sqlite-a", "sqlite-b") for name in stores[2:]}
    assert [file for file in rules.CORE_FEATURES if not any((ROOT / "tests").rglob(file))] == []


def test_a_test_runs_on_one_executor_and_each_gets_its_share():
    chosen = [quick(matrix(f"integration/test_executor_x.py::test_{number}", EXECUTORS)) for number in range(30)]
    assert {tuple(one) for one in chosen} == {(f"{name}-a", f"{name}-b") for name in EXECUTORS}


@pytest.mark.parametrize(
    ("folder", "marks", "is_quick"),
    [
        ("integration", {}, True),
        ("a_new_folder", {}, True),
        ("integration", {"slow": True}, False),
        ("integration", {"slow": True, "smoke": True}, True),
        ("unit", {"mutant": True}, False),
        ("faults", {}, False),
        ("faults", {"quick": True}, True),
        ("faults", {"smoke": True}, True),
        ("faults", {"smoke": True, "mutant": True}, False),
    ],
)
def test_a_test_is_quick_unless_a_marker_or_its_folder_says_otherwise(folder, marks, is_quick):
    assert bool(rules.quick([Case(f"tests/{folder}/test_x.py::test_y", **marks)])) == is_quick


@pytest.mark.parametrize(
    ("file", "lines", "expected"),
    [
        ("integration/test_x.py", [], "memory"),
        ("conformance/test_store_durable.py", [], "memory"),
        ("conformance/test_x.py", [], "memory sqlite redis"),
        ("unit/test_x.py", [], "memory sqlite mariadb redis"),
        ("unit/test_x.py", ["- test_x.py::test_y"], ""),
        ("integration/test_x.py", ["+ test_x.py::test_y mariadb"], "memory mariadb"),
        ("integration/test_x.py", ["- test_x.py::test_y", "+ test_x.py::test_y redis"], "redis"),
    ],
)
def test_make_test_runs_a_function_once_unless_a_measurement_says_otherwise(file, lines, expected):
    cases = matrix(f"{file}::test_y", ("memory", "sqlite", "mariadb", "redis"), "a")
    assert [case.runs_on[0] for case in cases if case.id in rules.commit(cases, lines)] == expected.split()


def for_a_release(cases):
    return sorted(case.id.partition("[")[2].rstrip("]") for case in rules.of_tier(cases, "release"))


@pytest.mark.parametrize(
    ("file", "marks", "expected"),
    [
        ("conformance/test_store_x.py", {}, "mysql-a"),
        ("conformance/test_store_x.py", {"slow": True}, "mysql-a redis-b sqlite-a"),
        ("conformance/test_store_durable.py", {}, ""),
        ("conformance/test_store_durable.py", {"slow": True}, "sqlite-a sqlite-b"),
        ("conformance/test_store_x.py", {"mutant": True}, ""),
        ("upgrade/test_upgrade_stored.py", {}, "mysql-a mysql-b redis-a redis-b sqlite-a sqlite-b"),
    ],
)
def test_a_release_adds_each_argument_and_each_store_that_differs_once(file, marks, expected):
    assert for_a_release(matrix(f"{file}::test_y", ("sqlite", "redis", "mysql"), **marks)) == expected.split()


def test_a_release_adds_the_executors_on_which_a_quick_test_does_not_run():
    cases = matrix("integration/test_x.py::test_y", EXECUTORS)
    assert len(for_a_release(cases)) == len(EXECUTORS) - 1
    assert {name.partition("-")[0] for name in for_a_release(cases) + quick(cases)} == set(EXECUTORS)


def test_smoke_outranks_a_measurement():
    cases = matrix("faults/test_x.py::test_y", ("sqlite", "redis"), smoke=True)
    assert len(rules.commit(cases, ["- test_x.py::test_y"])) == len(cases)


def test_a_costly_test_stays_only_for_branches_that_no_cheaper_one_reaches():
    many = 2**100 - 1
    costs = {"cheap": (0.01, 0), "first": (1, many), "same": (2, many), "adds_one": (1, 1 << 100)}
    measures = {Case(f"tests/integration/test_x.py::{name}"): worth.Measure(*cost) for name, cost in costs.items()}
    on_stores = matrix("integration/test_x.py::stores", ("memory", "redis"), "a")
    measures |= dict(zip(on_stores, (worth.Measure(0.01, 0), worth.Measure(0.05, 1 << 101)), strict=True))
    assert worth.renewed("# why\n- test_x.py::cheap\n- test_z.py::other\n", measures).splitlines() == [
        "# why",
        "- test_x.py::adds_one",
        "- test_x.py::same",
        "+ test_x.py::stores redis",
        "- test_z.py::other",
    ]


def test_probes_record_the_branches_of_a_process_that_is_killed(tmp_path):
    function = 'def f(x):\n    "Doc."\n    if x:\n        return 1\n    return 2\n'
    (tmp_path / "probed.py").write_text(f"import os\n{function}f(f.__doc__ != 'Doc.')\nos.kill(os.getpid(), 9)\n")
    probes.install(tmp_path, tmp_path / "reached")
    subprocess.run([sys.executable, "-m", "probed"], cwd=tmp_path, check=False)
    assert list((tmp_path / "reached").read_bytes()) == [0, 1, 1]  # the inner branch comes first


def test_each_measured_test_exists():
    paths = {path.name: path for path in (ROOT / "tests").rglob("test_*.py")}
    named = re.findall(r"^[+-] (\S+\.py)\S*::(\w+)", rules.MEASURED.read_text(), re.MULTILINE)
    gone = [name for file, name in named if file not in paths or f"def {name}(" not in paths[file].read_text()]
    assert named
    assert not gone, f"rename or delete their lines in {rules.MEASURED}"


def test_any_eight_slices_in_a_row_have_each_case_once_and_equal_shares_of_a_file():
    cases = matrix("faults/test_x.py::test_y", ("redis",), range(8 * 5))
    slices = [extra.slice_of(cases, number) for number in range(1_421, 1_421 + extra.SLICES)]
    assert Counter(case for one in slices for case in one) == Counter(cases)
    assert {len(one) for one in slices} == {5}


@pytest.mark.parametrize(
    ("path", "feature"),
    [
        ("backends/store/redis/lua/take.lua", "redis"),
        ("backends/store/sql/tx.py", "mariadb"),
        ("backends/system/linux.py", "system"),
        ("backends/store/migration/redis_jobs.py", "migration"),
        ("bootstrap/web/redaction.py", "web"),
        ("core/limits/key_turns.py", "limits"),
        ("docs/jobs/jobs.md", "docs"),
    ],
)
def test_a_file_belongs_to_its_feature(path, feature):
    assert feature in features_of([path])


def test_a_change_gets_the_cases_of_its_feature_and_of_its_test_files():
    contract = matrix("conformance/test_store_x.py::test_y", ("etcd", "consul"))
    own, other = (matrix(f"integration/test_{name}.py::test_y", ("sqlite",)) for name in ("web_x", "web_y"))
    changed = extra.of_change([*contract, *own, *other], ["backends/cluster/etcd/client.py", own[0].file], {})
    assert (changed.chosen, changed.left_out) == ([*own, *contract[:2]], 0)


def test_a_large_change_is_bounded_with_files_in_turn_and_says_what_is_left_out():
    first, second = (matrix(f"integration/test_web_{name}.py::test_y", ("sqlite",), range(10)) for name in "xy")
    durations = {case.file: extra.CHANGED_MAX_S / 4 for case in (*first, *second)}
    changed = extra.of_change([*first, *second], ["bootstrap/web/redaction.py"], durations)
    assert changed == (["web"], [first[0], second[0], first[1], second[1]], 16)


def test_ci_counts_the_same_slices_and_nothing_is_run_a_second_time():
    script = (ROOT / ".ci" / "run").read_text() + (ROOT / "Makefile").read_text()
    assert f"% {extra.SLICES}))" in script
    assert not re.findall(r"--last-failed|--lf\b|--reruns", script)


MARKED = """
import pytest
pytestmark = pytest.mark.parametrize("store", ["sqlite", "redis"])
def test_plain(store): ...
@pytest.mark.slow("redis")
def test_slow_on_one(store): ...
@pytest.mark.slow
@pytest.mark.smoke("redis")
def test_smoke_on_one(store): ...
@pytest.mark.parametrize("mutant", ["", "planted"])
@pytest.mark.slow("sqlite")
def test_with_a_bug(store, mutant): ...
"""


def run_pytest(folder, text, *args):
    (folder / "test_x.py").write_text(text)
    (folder / "pytest.ini").write_text("[pytest]\nmarkers =\n slow\n smoke\n")
    env = os.environ | {"PYTHONPATH": str(ROOT / "tests"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tiers.plugin", "-v", *args],
        cwd=folder,
        env=env,
        capture_output=True,
        text=True,
        check=False,
    )


def test_markers_choose_by_what_a_case_runs_on_and_the_run_says_its_choice(tmp_path):
    output = run_pytest(tmp_path, MARKED, "--tier", "quick").stdout
    assert re.findall(r"::test_(\S+) PASSED", output) == [
        "plain[sqlite]",
        "plain[redis]",
        "slow_on_one[sqlite]",
        "smoke_on_one[redis]",
        "with_a_bug[-redis]",
    ]
    assert "--tier quick: 5 of 10 cases" in output


WITHOUT_SERVERS = """
import pytest
from tiers.untested import skip_reason

@pytest.mark.parametrize("server", ["redis", "etcd"])
def test_on(server): pytest.skip(skip_reason(server, "apt's lists are\\nmissing"))

def test_other(): pytest.skip("no browser")
"""


def test_a_run_names_the_servers_that_it_lacked(tmp_path):
    run_pytest(tmp_path, WITHOUT_SERVERS, "--tier", "quick", "--untested-to=line")
    assert (tmp_path / "line").read_text() == ("NOT TESTED, for lack of a server: etcd (1 skipped), redis (1 skipped).")


def test_a_marker_that_names_no_store_is_refused(tmp_path):
    done = run_pytest(tmp_path, MARKED.replace('smoke("redis")', 'smoke("reddis")'), "--tier", "quick")
    assert (done.returncode, "reddis" in done.stderr) == (pytest.ExitCode.USAGE_ERROR, True)
