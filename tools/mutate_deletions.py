"""Mutation testing of code that deletes or decides races: `make mutate-deletions`. It prints each uncaught mutant.

The mutations are mutmut's. Its runner expects folders that are named as their packages, so this file has its own: it
records which tests reach which line, and runs those in a fork for each mutant. Arguments choose files by name.
"""

from __future__ import annotations

import gc
import os
import re
import signal
import sys
import threading
import time
from collections import defaultdict
from pathlib import Path
from types import CodeType, FunctionType
from typing import TYPE_CHECKING, Any, NamedTuple

import libcst
import pytest
from _pytest.runner import runtestprotocol
from libcst.metadata import MetadataWrapper, PositionProvider
from mutmut.mutation.mutators import mutation_operators

if TYPE_CHECKING:
    from collections.abc import Iterator
    from types import FrameType

TARGETS = {
    "actors/admin/commands.py": "_purge",
    "actors/leader/inboxes.py": "_decide",
    "bootstrap/pushes/shared_writes.py": "_write_new|_prepare|_store|_own_error",
    "core/celery_broker/beat.py": ".*",
    "core/celery_broker/results.py": ".*",
    "core/celery_broker/revoked.py": "(?!__).*",
    "core/durable/refusals.py": ".*",
    "core/durable/approvals.py": "sweep|drops|_of_live_jobs",
    "core/durable/inbox.py": "purge|clear|delete|close",
    "core/durable/primitives.py": "_?drop.*|cut|_purge.*",
    "core/durable/restarts.py": "rerun|_drop.*|_put_history|_roll_back_stream",
    "core/durable/rewind.py": ".*",
    "core/durable/state.py": "forget|drops",
    "core/durable/state_expiry.py": ".*",
    "core/durable/state_owners.py": "after_save|owners_in",
    "core/erasure/customer.py": ".*",
    "core/erasure/keys.py": ".*",
    "core/erasure/run.py": "_delete|_unindex|_with_ancestors",
    "core/erasure/search.py": ".*",
    "core/erasure/traces.py": ".*",
    "core/results/large_results.py": "prune_due|_change|remove_files|result_stays_ms",
    "core/commands/recalls.py": ".*purge.*|_admitted|_on_their_way|_running",
    "core/scheduling/debounce.py": "purge",
    "core/storage/prune_scan.py": "begin|choose",
    "core/storage/retention.py": "rule|of|by_queue|state_age_s|pinned_ms|stored_ttl_s",
    "core/leader/stored_retention.py": "settings_in|_rule_in|set_rule",
    "core/tags.py": "_after_check|_only|.*_without",
    "core/leader/unused_queues.py": ".*",
    "core/workflows/rerun.py": "following|states_to_reset|remembering",
    "backends/store/memory/leader.py": "_?prune",
    "backends/store/memory/operators.py": "prune_finished|erase|purge",
    "backends/store/memory/table.py": "erase|prune|sweep",
    "backends/store/sql/erase.py": ".*",
    "backends/store/sql/operator.py": "_?purge.*",
    "backends/store/sql/prune.py": "(?!__).*",
    "backends/store/redis/operator.py": "erase|_?purge.*",
    "backends/store/redis/prune.py": "(?!__).*",
}
"""The names of the functions to mutate, by file."""
STORES = {"backends/store/sql": "sqlite", "backends/store/redis": "redis"}
"""The store whose tests run for a folder. All other code is tested in memory."""
TESTS = [
    "tests/unit/core/durable/test_rewind.py",
    "tests/unit/core/storage",
    "tests/unit/core/workflows",
    "tests/unit/backends/test_result_files.py",
    "tests/unit/bootstrap/test_bulk.py",
    "tests/unit/bootstrap/test_restarted_approvals.py",
    "tests/unit/backends/durable/test_inbox_waits.py",
    "tests/conformance",
    "tests/integration/store/sql/test_sql_completed_bytes.py",
    "tests/integration/store/redis/test_redis_memory.py",
]
SUBJECTS = re.compile(
    r"tests/unit|eras|retention|prune|purge|restarts|rerun|fork|inbox|recalls|tags|large|approvals|"
    r"store_state\.py|batches_(finish|ids|operators|rows|results)|sql_r|completed_bytes|"
    r"redis_memory|kv.*sweep|celery_broker|refusals|shared_writes"
)
SKIPPED_OPERATORS = ("string", "assignment", "number")
TEST_MAX_S, MUTANT_MAX_S = 2.0, 5
"""In CPU seconds: the dearest test that is used, and the time after which a test counts as hanging."""


class Mutant(NamedTuple):
    """A file's source with one change."""

    lines: range
    function: str
    change: str
    source: str


def _nodes(node: libcst.CSTNode, function: str = "") -> Iterator[tuple[libcst.CSTNode, str]]:
    if isinstance(node, libcst.FunctionDef):
        node, function = node.body, function or node.name.value
    if not isinstance(node, libcst.Annotation | libcst.Raise):
        yield node, function
        for child in node.children:
            yield from _nodes(child, function)


def mutants_of(path: str) -> Iterator[Mutant]:
    """Yield the mutants of a file's target functions."""
    source = Path(path).read_text()
    tree, lines = MetadataWrapper(libcst.parse_module(source)), source.splitlines(keepends=True)
    positions, text_of = tree.resolve(PositionProvider), tree.module.code_for_node
    for node, function in _nodes(tree.module):
        if not function or not re.fullmatch(TARGETS[path], function):
            continue
        if isinstance(node, libcst.Match):  # its mutants have several lines, which would lose their indentation
            continue
        for kind, name, mutate in mutation_operators:
            if isinstance(node, kind) and not name.startswith(SKIPPED_OPERATORS):
                for new in map(text_of, mutate(node)):
                    if name == "argument.removal" and new.count("None") > text_of(node).count("None"):
                        continue  # the type checkers catch these
                    start, end = positions[node].start, positions[node].end
                    changed = [
                        *lines[: start.line - 1],
                        lines[start.line - 1][: start.column],
                        new,
                        lines[end.line - 1][end.column :],
                        *lines[end.line :],
                    ]
                    yield Mutant(range(start.line, end.line + 1), function, " ".join(new.split()), "".join(changed))


def _codes(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _codes(constant)


def _installed(path: str) -> str:
    """Return a file's path within the package."""
    return path.removeprefix("bootstrap/")


def _store_of(path: str) -> str:
    return STORES.get(path.rpartition("/")[0], "memory")


def _runs_on(test: pytest.Item, store: str) -> bool:
    return "/unit/" in test.nodeid or f"/{store}/" in test.nodeid or store in test.name.partition("[")[2]


def _passes(test: pytest.Item) -> bool:
    return not any(report.failed for report in runtestprotocol(test, log=False, nextitem=test.session))


class Runner:
    """A plugin that replaces pytest's loop."""

    def __init__(self, paths: list[str]) -> None:
        """Take the files to mutate."""
        self._paths = paths
        self._tests: dict[tuple[str, int], set[pytest.Item]] = defaultdict(set)
        self._cost_s: dict[pytest.Item, float] = {}

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        """Run the tests once, and then the mutants."""
        stores = set(map(_store_of, self._paths))
        for test in session.items:
            if SUBJECTS.search(test.nodeid) and any(_runs_on(test, one) for one in stores):
                self._record(test)
        gc.unfreeze()
        functions = [one for one in gc.get_objects() if type(one) is FunctionType]
        gc.freeze()
        for path in self._paths:
            own = [one for one in functions if one.__code__.co_filename.endswith(_installed(path))]
            mutants = list(mutants_of(path))
            survivors = [one for one in mutants if self._survives(path, one, own)]
            source = Path(path).read_text()
            # Last, since what a fork leaves in a store could fail the later ones, which would count as caught.
            if not self._survives(path, Mutant(range(source.count("\n")), TARGETS[path], "", source), own):
                pytest.exit(f"the tests of {path} fail in a fork without a mutation", 1)
            print(f"{path}: {len(survivors)} of {len(mutants)} survive", flush=True)  # noqa: T201 - the report
            for one in survivors:
                print(f"  {one.lines[0]} {one.function}: {one.change[:140]}", flush=True)  # noqa: T201 - likewise
        return True

    def _record(self, test: pytest.Item) -> None:
        def trace(frame: FrameType, *_: object) -> Any:
            if not frame.f_code.co_filename.endswith(paths):
                return None
            self._tests[frame.f_code.co_filename.rpartition("/callboard/")[2], frame.f_lineno].add(test)
            return trace

        paths, started_s = tuple(map(_installed, self._paths)), time.process_time()
        threading.settrace(trace)  # shared writes have threads of their own
        sys.settrace(trace)
        passed = _passes(test)
        sys.settrace(None)
        threading.settrace(None)
        if not passed:
            pytest.exit(f"{test.nodeid} fails without a mutation", 1)
        self._cost_s[test] = time.process_time() - started_s

    def _survives(self, path: str, mutant: Mutant, functions: list[FunctionType]) -> bool:
        tests = {
            test
            for line in mutant.lines
            for test in self._tests[_installed(path), line]
            if self._cost_s[test] < TEST_MAX_S and _runs_on(test, _store_of(path))
        }
        codes = {code.co_qualname: code for code in _codes(compile(mutant.source, path, "exec"))}
        if pid := os.fork():
            return os.waitpid(pid, 0)[1] == 0
        try:
            for function in functions:
                if re.fullmatch(mutant.function, function.__code__.co_name) and function.__name__ != "<lambda>":
                    function.__code__ = codes[function.__code__.co_qualname]
            for test in sorted(tests, key=self._cost_s.__getitem__):
                signal.setitimer(signal.ITIMER_PROF, MUTANT_MAX_S)
                signal.alarm(10 * MUTANT_MAX_S)
                if not _passes(test):
                    if not mutant.change:
                        print(test.nodeid, flush=True)  # noqa: T201 - the report
                    os._exit(1)
            os._exit(0)
        finally:
            os._exit(1)


if __name__ == "__main__":
    chosen = [path for path in TARGETS if any(word in path for word in sys.argv[1:] or [""])]
    sys.exit(
        pytest.main(
            [
                "-q",
                "--tb=native",
                "--timeout=0",
                "--ignore-glob=*mutants*",
                "--ignore-glob=*races*",
                "--ignore=tests/conformance/cluster",
                *TESTS,
            ],
            [Runner(chosen)],
        )
    )
