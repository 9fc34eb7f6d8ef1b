"""A run's results, saved as JSON after each trial so that an interrupted run can be reported, too."""

from __future__ import annotations

import json
import statistics
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from contenders import SCRIPTS, groups_of

Values = dict[str, list[float]]
Cells = frozenset[tuple[str, str]]
"""Cells of the tables, by contender and measure."""
_OF_A_PART = ("command", "started", "version", "commit", "seed", "load", "machine")


@dataclass
class Results:
    """All of one run.

    Attributes:
        about: the machine, versions, the command and its settings.
        values: by contender and measure, a value a repetition.
        failures: why, by contender.
        commands: of the workers, by contender.
        startup: of callboard's own start and size.
        growth: the rows of growth.py.
        leader: the rows of leader.py.
        failover: the rows of failover.py.
        idle: the rows of idle.py.
        streams: the rows of streams.py.
        backlogs: the rows of backlogs.py.
        keys: the rows of keys.py.
        sleepers: the rows of sleepers.py.
        api: the rows of api.py.
        turns: by contender, how many trials have ended without a failure.
        parts: the commands that these come from: when, at which commit, and whom each has measured.
    """

    about: dict[str, Any] = field(default_factory=dict)
    values: dict[str, Values] = field(default_factory=dict)
    failures: dict[str, str] = field(default_factory=dict)
    commands: dict[str, list[str]] = field(default_factory=dict)
    startup: Values = field(default_factory=dict)
    growth: list[list[str]] = field(default_factory=list)
    leader: list[list[str]] = field(default_factory=list)
    failover: list[list[str]] = field(default_factory=list)
    idle: list[list[str]] = field(default_factory=list)
    streams: list[list[str]] = field(default_factory=list)
    backlogs: list[list[str]] = field(default_factory=list)
    keys: list[list[str]] = field(default_factory=list)
    sleepers: list[list[str]] = field(default_factory=list)
    api: list[list[str]] = field(default_factory=list)
    turns: dict[str, int] = field(default_factory=dict)
    parts: list[dict[str, Any]] = field(default_factory=list)

    def begin(self, about: dict[str, Any], names: list[str]) -> None:
        """Begin a part. What earlier parts found of these contenders and scripts is dropped.

        Raises:
            SystemExit: Raised when its figures could not be compared with those that are here.
        """
        if self.about and not self.parts:
            raise SystemExit("--add: these results don't say which parts they have; choose an empty --output")
        if self.about and about["size"] != self.about["size"]:
            raise SystemExit(f"--add: the results there have size {self.about['size']}, this run has {about['size']}")
        left = [{**part, "names": [name for name in part["names"] if name not in names]} for part in self.parts]
        for part in left:
            if part["machine"] != about["machine"] and groups_of(part["names"]) & groups_of(names):
                raise SystemExit(
                    f"--add: results in the same tables have machine {part['machine']}, this run has "
                    f"{about['machine']}; measure those too, or choose an empty --output"
                )
        for name in names:
            for kept in (self.values, self.commands, self.failures, self.turns):
                kept.pop(name, None)
            self.failures.pop(f"{name}.py", None)
        for name in set(SCRIPTS).intersection(names):
            getattr(self, name).clear()
        self.parts = [
            *(part for part in left if part["names"]),
            {**{key: about[key] for key in _OF_A_PART}, "names": names},
        ]
        self.about = {
            **about,
            "versions": self.about.get("versions", {}),
            "servers": self.about.get("servers", {}),
            "started": self.parts[0]["started"],
            "load": self.parts[0]["load"],
            "repetitions": max(about["repetitions"], self.about.get("repetitions", 1)),
        }

    def resume(self, about: dict[str, Any], names: list[str]) -> None:
        """Begin a part that keeps all values, and takes the missing turns. Exit if the code or the machine differs."""
        for key in ("commit", "machine", "size", "matrix"):
            if about[key] != self.about.get(key):
                raise SystemExit(f"--resume: the results have {key} {self.about.get(key)}, this run has {about[key]}")
        self.failures.clear()
        self.about["repetitions"] = max(about["repetitions"], self.about["repetitions"])
        self.parts.append({**{key: about[key] for key in _OF_A_PART}, "names": names})

    def add(self, name: str, values: dict[str, float]) -> None:
        """One trial's."""
        kept = self.values.setdefault(name, {})
        for measure, value in values.items():
            kept.setdefault(measure, []).append(value)

    def of(self, name: str, measure: str) -> list[float]:
        """A contender's values of a measure."""
        return self.values.get(name, {}).get(measure, [])

    def median(self, name: str, measure: str) -> float | None:
        """None where nothing was measured."""
        found = self.of(name, measure)
        return statistics.median(found) if found else None

    def origin(self, group: str, key: str) -> str:
        """Return the versions, the commits or the machine of a group's results; empty if it has none."""
        return ", ".join(dict.fromkeys(part[key] for part in self.parts if group in groups_of(part["names"])))

    def save(self, path: Path) -> None:
        """Write it."""
        path.write_text(json.dumps(asdict(self), indent=1) + "\n")


def load(path: Path) -> Results:
    """Read what `save` wrote."""
    return Results(**json.loads(path.read_text()))


def check_idle(output: Path, load_average: float, cores: int) -> None:
    """Exit if the published results would be measured beside other work."""
    if output.resolve() == Path(__file__).resolve().parent and load_average > cores / 2:
        raise SystemExit(
            f"the load is {load_average:.1f} on {cores} cores, and results are recorded only up to "
            f"{cores / 2:g}: wait until the machine is idle, or measure for yourself with --output FOLDER"
        )
