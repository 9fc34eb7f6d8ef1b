"""A run's choice of cases. One process makes it, and its forks collect only what was chosen."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar

import pytest

if TYPE_CHECKING:
    from collections.abc import Generator

    from tiers.cases import Case


@dataclass(frozen=True)
class Choice:
    """The tiers of all cases, and the ids of those that don't run."""

    tiers: dict[Case, str]
    left_out: set[str]
    latest: ClassVar[Choice | None] = None


class OnlyChosen:
    """A plugin that keeps pytest from building the cases that are left out, which is most of a collection's time."""

    def __init__(self, choice: Choice) -> None:
        self._left_out = choice.left_out
        needed = {case.function for case in choice.tiers if case.id not in choice.left_out}
        self._functions_left_out = {case.function for case in choice.tiers} - needed

    @pytest.hookimpl(tryfirst=True)
    def pytest_pycollect_makeitem(self, collector: pytest.Collector, name: str) -> list[pytest.Item] | None:
        return [] if f"{collector.nodeid}::{name}" in self._functions_left_out else None

    @pytest.hookimpl(wrapper=True)
    def pytest_generate_tests(self, metafunc: pytest.Metafunc) -> Generator[None]:
        yield
        function = metafunc.definition.nodeid
        metafunc._calls = [call for call in metafunc._calls if f"{function}[{call.id}]" not in self._left_out]
