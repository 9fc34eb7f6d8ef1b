"""The pytest plugin of `make mutate`: it runs the wanted cases in their order, and notes each result."""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path

import pytest

WANTED = Path(sys.prefix, "wanted.json")
RESULTS = Path(sys.prefix, "results.jsonl")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Keep the wanted cases, if any are named."""
    if wanted := json.loads(WANTED.read_text()):
        by_id = {item.nodeid: item for item in items}
        items[:] = [by_id[case] for case in wanted if case in by_id]


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Note a phase of a case, in the run's first process."""
    if "PYTEST_XDIST_WORKER" not in os.environ:
        with RESULTS.open("a") as results:
            results.write(json.dumps([report.nodeid, report.failed, report.duration]) + "\n")
