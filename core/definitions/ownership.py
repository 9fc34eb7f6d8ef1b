"""The rule by which a starting node replaces the cron entries and limits that code has declared.

See docs/internals/decisions/cron.md.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.definitions.job_spec import JobSpec

APP_PREFIX: Final = "app:"
"""The start of the program name of a node's app. Its modules follow, joined by `+`."""
_COMMON_MODULES: Final = ("callboard.", "__callboard_main__")
"""Modules that unrelated apps have in common, such as the one that loads a Django project."""


class Owner(NamedTuple):
    """The job that declared a cron entry or a limit.

    Attributes:
        job: Its name without a version.
        program: The app of the node that stored the declaration.
        module: The job's module, if known.
        app_queues: The queues that this app named or served. Versions up to 1.3.0 stored none.
    """

    job: str
    queue: str = ""
    program: str = ""
    module: str = ""
    app_queues: tuple[str, ...] = ()


class App:
    """The jobs of a starting node."""

    def __init__(self, program: str, specs: Sequence[JobSpec], served_queues: Iterable[str] = ()) -> None:
        self.program = program
        self.specs = specs
        self._jobs = {(without_version(spec.name), _queue_of(spec)) for spec in specs}
        self._names = {name for name, _ in self._jobs}
        self._served = set(served_queues)
        self._queues = tuple(sorted({*self._served, *map(_queue_of, specs)}))
        self._listed_modules = _listed_in(program)
        self._modules = self._listed_modules | _distinctive(spec.module for spec in specs)

    def owner(self, spec: JobSpec) -> Owner:
        """Return the owner of what one of its jobs declares."""
        return Owner(without_version(spec.name), _queue_of(spec), self.program, spec.module, self._queues)

    def defines(self, owner: Owner) -> bool:
        """Return True if it has a job of this name in this queue."""
        return (owner.job, owner.queue) in self._jobs

    def replaces(self, owner: Owner) -> bool:
        """Return True if it has this job, or would have it unless the job was renamed, moved or deleted."""
        if not owner.program.startswith(APP_PREFIX):
            return False
        listed = _listed_in(owner.program)
        shares_module = not listed.isdisjoint(self._listed_modules)
        # Without queues, it may come from a Scheduler whose program's name only looks like an app's.
        runs_it = bool(owner.app_queues) and owner.queue in self._served
        if self.defines(owner) and (runs_it or shares_module or owner.module in self._modules):
            return True
        if owner.app_queues and set(owner.app_queues).isdisjoint(self._queues) and owner.job not in self._names:
            return False  # another app, even if its modules have the same names
        imports_its_code = listed <= self._modules or owner.module in self._modules
        return owner.program == self.program or (shares_module and imports_its_code)


def without_version(job: str) -> str:
    """Return `report` for `report@2`."""
    return job.rpartition("@")[0] or job


def _queue_of(spec: JobSpec) -> str:
    return spec.options.queue or "default"


def _listed_in(program: str) -> set[str]:
    return _distinctive(program.removeprefix(APP_PREFIX).split("+"))


def _distinctive(modules: Iterable[str]) -> set[str]:
    return {module for module in modules if module and not module.startswith(_COMMON_MODULES)}
