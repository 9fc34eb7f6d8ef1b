"""The rule by which a starting node replaces the cron entries and limits that code has declared.

See docs/internals/leader.md.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.definitions.job_spec import JobSpec
    from callboard.core.records import ScheduleRow

APP_PREFIX: Final = "app:"
"""The start of the program name of a node's app. Its modules follow, joined by `+`."""
_COMMON_MODULES: Final = ("callboard.", "__callboard_main__")
"""Modules that unrelated apps have in common, such as the one that loads a Django project."""


class Owner(NamedTuple):
    """The job that declared a cron entry or a limit.

    Attributes:
        job: Its name without a version.
        program: The app of the node that stored the declaration.
        module: The job's module. A stored declaration may lack it.
    """

    job: str
    program: str = ""
    module: str = ""


class App:
    """The jobs of a starting node."""

    def __init__(self, program: str, specs: Sequence[JobSpec]) -> None:
        self.program = program
        self.specs = specs
        self._jobs = {(without_version(name), spec.module) for spec in specs for name in spec.names}
        self._names = {name for name, _ in self._jobs}
        self._listed = _listed_in(program)
        modules = self._listed | {spec.module for spec in specs}
        self._modules = {module for module in modules if module and not module.startswith(_COMMON_MODULES)}

    @property
    def renamed(self) -> dict[str, str]:
        """The current name of each alias, both without versions."""
        pairs = ((without_version(alias), without_version(spec.name)) for spec in self.specs for alias in spec.names)
        current = {without_version(spec.name) for spec in self.specs}
        return {alias: name for alias, name in pairs if alias not in current}

    def owner(self, spec: JobSpec) -> Owner:
        """Return the owner of what one of its jobs declares."""
        return Owner(without_version(spec.name), self.program, spec.module)

    def replaces(self, owner: Owner) -> bool:
        """Return True if the owner has the same `--app` modules, or has more or fewer and is one of its jobs."""
        if owner.program == self.program:
            return True
        listed = _listed_in(owner.program)
        has_job = (owner.job, owner.module) in self._jobs if owner.module else owner.job in self._names
        return owner.program.startswith(APP_PREFIX) and has_job and (listed < self._listed or listed > self._listed)

    def replaces_entry(self, row: ScheduleRow) -> bool:
        """Like `replaces`, but an entry of other modules goes only if this version of its job still has a schedule."""
        if row.program == self.program:
            return True
        return self.replaces(owner_of(row)) and any(spec.cron for spec in self.specs if row.job.name in spec.names)

    def resembles(self, owner: Owner) -> bool:
        """Return True if it has the owner's job name or modules, so that it may be another release of that app."""
        has_modules = owner.module in self._modules or _listed_in(owner.program) <= self._modules
        return owner.program.startswith(APP_PREFIX) and (owner.job in self._names or has_modules)


def owner_of(row: ScheduleRow) -> Owner:
    """Return the owner of a cron entry."""
    return Owner(without_version(row.job.name), row.program, row.module)


def without_version(job: str) -> str:
    """Return `report` for `report@2`."""
    return job.rpartition("@")[0] or job


def _listed_in(program: str) -> set[str]:
    return set(program.removeprefix(APP_PREFIX).split("+"))
