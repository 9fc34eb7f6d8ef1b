"""Leaves each case with the marker of its one tier, so that pytest's `-m` chooses a tier."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tiers import costs, rules, untested
from tiers.cases import TIERS, case_of
from tiers.choice import Choice, OnlyChosen

if TYPE_CHECKING:
    from collections.abc import Generator

CHOICE: pytest.StashKey[Choice] = pytest.StashKey()


def pytest_addoption(parser: pytest.Parser) -> None:
    add = parser.getgroup("callboard").addoption
    add("--slice", type=int, metavar="N", help=f"one of {rules.SLICES} parts of the tests, by N modulo {rules.SLICES}")
    add("--untested-to", type=Path, metavar="FILE", help="write a line there on the servers that went untested")


def arguments(config: pytest.Config) -> list[str]:
    """Return the arguments with which another run of pytest makes the same choice."""
    option = config.option
    return [
        *config.args,
        *("-m", option.markexpr),
        *([] if option.slice is None else [f"--slice={option.slice}"]),
        *(f"--ignore={path}" for path in option.ignore or ()),
        *(f"--ignore-glob={pattern}" for pattern in option.ignore_glob or ()),
    ]


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(costs.Costs())
    if hasattr(config, "workerinput") and Choice.latest:  # a fork of the process that made it: see loadedtests.py
        config.stash[CHOICE] = Choice.latest
        if not any("::" in argument for argument in config.args):  # pytest must find a test that is named
            config.pluginmanager.register(OnlyChosen(Choice.latest))


@pytest.hookimpl(wrapper=True)  # around -k and -m, which must not change the case that stands for a function
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
    choice = config.stash.get(CHOICE, None)
    known = {case.id: tier for case, tier in choice.tiers.items()} if choice else {}
    # Also in a fork some can be new: at a second collection, pytest escapes an id with a backslash once more.
    tiers = rules.tiers_of([case_of(item) for item in items if item.nodeid not in known])
    _mark(items, known | {case.id: tier for case, tier in tiers.items()})
    yield
    if not choice:
        ids = [item.nodeid for item in items]
        if config.option.slice is not None:
            ids = rules.slice_of(ids, config.option.slice)
        choice = config.stash[CHOICE] = Choice.latest = Choice(tiers, {case.id for case in tiers} - set(ids))
    if left_out := [item for item in items if item.nodeid in choice.left_out]:
        config.hook.pytest_deselected(items=left_out)
        items[:] = [item for item in items if item.nodeid not in choice.left_out]


def _mark(items: list[pytest.Item], tiers: dict[str, str]) -> None:
    """Replace the written markers of tiers: `-m slow` would else find `slow("redis")` on every store."""
    for node in {node for item in items for node in item.iter_parents()}:
        node.own_markers[:] = [mark for mark in node.own_markers if mark.name not in TIERS]
    for item in items:
        item.add_marker(tiers[item.nodeid])


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    option = terminalreporter.config.option
    if option.untested_to and not hasattr(terminalreporter.config, "workerinput"):
        reasons = [str(report.longrepr) for report in terminalreporter.stats.get("skipped", ())]
        option.untested_to.write_text(untested.summary(reasons))
