"""A Prometheus of the test's own, which scrapes every second."""

from __future__ import annotations

import json
import subprocess
import urllib.parse
import urllib.request
from typing import TYPE_CHECKING, Any

from servers.packages import Recipe, find
from servers.process import HOST, Server

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

RECIPE = Recipe("prometheus", ("prometheus", "promtool"), ("prometheus",), skip="prometheus-node-exporter.*|libjs-.*")


class PrometheusServer(Server):
    """A Prometheus without a password, as it comes."""

    name = "prometheus"

    def __init__(self, targets: Sequence[str], rules: Path) -> None:
        self._targets = targets
        self._rules = rules
        super().__init__(find(RECIPE))

    @property
    def url(self) -> str:
        """Of its HTTP interface."""
        return f"http://{HOST}:{self.port}"

    def command(self) -> list[str]:
        """Scrape these targets."""
        rules = self.write("alerts.yml", self._rules.read_text())
        settings = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(rules)],
            "scrape_configs": [{"job_name": "callboard", "static_configs": [{"targets": list(self._targets)}]}],
        }
        file = self.write("prometheus.yml", json.dumps(settings))  # JSON is YAML
        return [
            self.programs["prometheus"],
            f"--config.file={file}",
            f"--storage.tsdb.path={self.folder / 'data'}",
            f"--web.listen-address={HOST}:{self.port}",
            "--log.level=warn",
        ]

    def ask(self, path: str, **query: str) -> Any:
        """Query its API."""
        address = f"{self.url}/api/v1/{path}?{urllib.parse.urlencode(query)}"
        with urllib.request.urlopen(address, timeout=5.0) as answer:  # noqa: S310 - of our own server
            return json.loads(answer.read())["data"]

    def query(self, text: str) -> list[dict[str, Any]]:
        """The series that a query gives now."""
        return self.ask("query", query=text)["result"]

    def answers(self) -> bool:
        """It has read its settings."""
        return "version" in self.ask("status/buildinfo")

    def test_rules(self, tests: Sequence[dict[str, Any]]) -> subprocess.CompletedProcess[str]:
        """Run these rule tests with promtool, in simulated time; the server need not run."""
        file = self.write(
            "tests.yml", json.dumps({"rule_files": [str(self._rules)], "evaluation_interval": "1m", "tests": tests})
        )
        return subprocess.run(
            [self.programs["promtool"], "test", "rules", str(file)],
            check=False,
            text=True,
            capture_output=True,
            env=self.programs.environment(),
        )

    def check_rules(self, rules: Path) -> subprocess.CompletedProcess[str]:
        """Check a rule file with promtool."""
        return subprocess.run(
            [self.programs["promtool"], "check", "rules", str(rules)],
            check=False,
            text=True,
            capture_output=True,
            env=self.programs.environment(),
        )
