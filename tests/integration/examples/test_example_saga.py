"""examples/saga, by the commands of its README."""

from __future__ import annotations

import pytest
from clikit import Place
from examplekit import EXAMPLES


@pytest.mark.slow
def test_only_a_lack_of_stock_is_refunded(tmp_path):
    place, source = Place(tmp_path), (EXAMPLES / "saga/jobs.py").read_text()
    (tmp_path / "jobs.py").write_text(source)

    def printed(node):
        return sorted(event["line"] for event in node.events if event["event"] == "job.output")

    with place.node(app="jobs") as node:
        for item in ("tea", "coffee", "cocoa"):
            place.ok("push", "fulfil", "--app", "jobs", "--arg", f"item={item}")
        node.wait_event("job.output", line="refunded coffee")
        node.wait_event("job.output", line="shipped tea")
        place.until("two have failed", lambda status: status["jobs"]["failed_jobs"] == 2)
    assert printed(node) == [
        "charged for cocoa",
        "charged for coffee",
        "charged for tea",
        "refunded coffee",
        "shipped tea",
    ]

    (tmp_path / "jobs.py").write_text(source.replace('"tea": 5', '"tea": 5, "cocoa": 1'))
    with place.node(app="jobs") as node:
        place.ok("failed", "retry", "--all", "--error", "KeyError")
        node.wait_event("job.output", line="shipped cocoa")
    assert printed(node) == ["shipped cocoa"]
