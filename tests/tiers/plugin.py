"""The options of pytest that choose tests. Without them, all that is named runs."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Any

import pytest

from tiers import costs, extra, rules, untested
from tiers.cases import Case, case_of
from tiers.choice import Choice, OnlyChosen
from tiers.features import FEATURES, is_about

CHOICE: pytest.StashKey[Choice] = pytest.StashKey()
_CHOOSING = ("tier", "feature", "slice", "changed_since")
_SUMMARY: pytest.StashKey[list[str]] = pytest.StashKey()


def pytest_addoption(parser: pytest.Parser) -> None:
    add = parser.getgroup("tiers", "which of callboard's tests run").addoption
    add(
        "--tier",
        choices=rules.TIERS,
        help="commit is `make test`, quick is commit and ci, rest is all others, and release a part of rest",
    )
    add("--feature", choices=list(FEATURES), metavar="NAME", help=f"those of a feature: {', '.join(FEATURES)}")
    add("--slice", type=int, metavar="N", help=f"one of {extra.SLICES} parts, by N modulo {extra.SLICES}")
    add("--changed-since", metavar="COMMIT", help="a bounded choice for what has changed since; adds to --slice")
    add("--record-durations", action="store_true", help=f"write {costs.DURATIONS.name}; for use with --tier rest")
    add("--untested-to", type=Path, metavar="FILE", help="write a line there on the servers that went untested")


def arguments(config: pytest.Config) -> list[str]:
    """Return the arguments with which another run of pytest makes the same choice."""
    values = {name: getattr(config.option, name) for name in _CHOOSING}
    return [
        *config.args,
        *(f"--{name.replace('_', '-')}={value}" for name, value in values.items() if value is not None),
        *(f"--ignore={path}" for path in config.option.ignore or ()),
        *(f"--ignore-glob={pattern}" for pattern in config.option.ignore_glob or ()),
    ]


def pytest_configure(config: pytest.Config) -> None:
    record = config.option.record_durations and not hasattr(config, "workerinput")  # the first process has them all
    config.pluginmanager.register(costs.Costs(record=record))
    config.stash[_SUMMARY] = []
    if hasattr(config, "workerinput") and Choice.latest:  # a fork of the process that made it: see loadedtests.py
        config.stash[CHOICE] = Choice.latest
        if not any("::" in argument for argument in config.args):  # pytest must find a test that is named
            config.pluginmanager.register(OnlyChosen(Choice.latest))
    if config.option.changed_since:
        _changed_paths(config.rootpath, config.option.changed_since)  # an unknown commit is refused before collecting


@pytest.hookimpl(tryfirst=True)  # before -k and -m: they shall not change which case stands for a function
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if CHOICE not in config.stash:
        cases = [case_of(item) for item in items]
        chosen = {case.id for case in _choose(config, cases)}
        config.stash[CHOICE] = Choice.latest = Choice(
            cases, {case.id for case in cases} - chosen, config.stash[_SUMMARY]
        )
    choice = config.stash[CHOICE]
    if left_out := [item for item in items if item.nodeid in choice.left_out]:
        config.hook.pytest_deselected(items=left_out)
        items[:] = [item for item in items if item.nodeid not in choice.left_out]
    if hasattr(config, "workeroutput"):
        config.workeroutput["tiers"] = choice.summary


def _choose(config: pytest.Config, cases: list[Case]) -> list[Case]:
    option, summary = config.option, config.stash[_SUMMARY]
    if option.tier:
        chosen = rules.of_tier(cases, option.tier)
        summary.append(f"--tier {option.tier}: {len(chosen)} of {len(cases)} cases")
        cases = chosen
    if option.feature:
        cases = [case for case in cases if is_about(case, option.feature)]
    if option.slice is None and not option.changed_since:
        return cases
    chosen = []
    if option.slice is not None:
        chosen = extra.slice_of(cases, option.slice)
        summary.append(f"--slice {option.slice % extra.SLICES} of 0 to {extra.SLICES - 1}: {len(chosen)} cases")
    if option.changed_since:
        sliced = set(chosen)
        changed = extra.of_change(
            [case for case in cases if case not in sliced],
            _changed_paths(config.rootpath, option.changed_since),
            costs.recorded(),
        )
        chosen += changed.chosen
        summary.append(
            f"--changed-since {option.changed_since}: {len(changed.chosen)} cases, and no time for "
            f"{changed.left_out} more; features: {', '.join(changed.features) or 'none'}"
        )
    return chosen


def _changed_paths(root: Path, commit: str) -> list[str]:
    done = subprocess.run(
        ["git", "diff", "--name-only", "-z", "--end-of-options", commit, "--"],
        cwd=root,
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        raise pytest.UsageError(f"--changed-since {commit}: {done.stderr.strip()}")
    return [path for path in done.stdout.split("\0") if path]


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Take over what a process of the run says of the choice, which all of them make alike (a hook of xdist)."""
    if summary := getattr(node, "workeroutput", {}).get("tiers"):
        node.config.stash[_SUMMARY] = summary


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    option = terminalreporter.config.option
    if option.untested_to and not hasattr(terminalreporter.config, "workerinput"):
        reasons = [str(report.longrepr) for report in terminalreporter.stats.get("skipped", ())]
        option.untested_to.write_text(untested.summary(reasons))
    if summary := terminalreporter.config.stash[_SUMMARY]:
        terminalreporter.section("chosen")
        terminalreporter.write_line("\n".join(summary))
