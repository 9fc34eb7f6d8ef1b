"""A plugin of pytest: accounts for each of Celery's tests."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Final

import pytest

_FILES: Final = ["broker-exceptions.txt", *(["broker-node-exceptions.txt"] if "broker_node_plugin" in sys.argv else [])]
_LINES: Final = [line for name in _FILES for line in Path(__file__).with_name(name).read_text("utf-8").splitlines()]
_EXCEPTIONS: Final = dict(line.split(maxsplit=1) for line in _LINES if line and not line.startswith("#"))
_passed: Final[dict[str, bool]] = {}


def _reason(node_id: str) -> str | None:
    name = node_id.partition("::")[2]
    return _EXCEPTIONS.get(name) or _EXCEPTIONS.get(name.partition("[")[0])


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add `--shard`. The tests mostly wait, so several runs fit side by side."""
    parser.addoption("--shard", default="1/1", help="run one of several parts, such as 2/6")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Take this shard's tests, and skip what is listed."""
    number, shards = map(int, config.getoption("shard").split("/"))
    items[:] = items[number - 1 :: shards]
    for item in items:
        if reason := _reason(item.nodeid):
            item.add_marker(pytest.mark.skip(reason=reason))


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Count a test as passed only if all its phases and subtests have."""
    _passed[report.nodeid] = _passed.get(report.nodeid, True) and report.passed


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Fail also for a skip or an expected failure that is not listed."""
    if not all(has_passed or _reason(name) for name, has_passed in _passed.items()):
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_unconfigure(config: pytest.Config) -> None:
    """List each test that has not passed."""
    write = config.get_terminal_writer().line
    for name in (name for name, has_passed in _passed.items() if not has_passed):
        write(f"{name.partition('::')[2]}: {_reason(name) or 'NOT LISTED'}")
    write(f"{sum(_passed.values())} of {len(_passed)} pass")
