"""The two sources of a key's limit: the declarations in code, and an operator's override."""

import math
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from callboard.core.definitions.ownership import Owner
from callboard.core.records import KeyLimit

RATE_MAX: Final = 1_000_000
"""The highest `rate_limit` of a Celery task, in starts per second."""
_PERIOD_S: Final = 0.5
"""Rate limits lose tens of milliseconds per period, so higher rates admit several tasks per period."""


class Declaration(NamedTuple):
    """One job's limit for a key."""

    owner: Owner
    limit: KeyLimit


class LimitSources(NamedTuple):
    """What code and operators say of one key or key prefix.

    Attributes:
        code: The limit of the newest declaration. It may outlast that, for jobs that still have the key.
        override: An operator's limit.
        declarations: Those of all apps, the newest last.
        undeclared_ms: The store's time at which the last declaration went, or 0.
    """

    code: KeyLimit | None = None
    override: KeyLimit | None = None
    declarations: tuple[Declaration, ...] = ()
    undeclared_ms: int = 0

    @property
    def in_force(self) -> KeyLimit | None:
        """The limit that applies."""
        return self.override or self.code

    @property
    def jobs(self) -> list[str]:
        """The names of the jobs that declare `code`."""
        return sorted({one.owner.job for one in self.declarations if one.limit == self.code})

    def redeclared(self, new: Sequence[Declaration], replaces: Callable[[Owner], bool], now_ms: int) -> LimitSources:
        """Return the sources with an app's declarations in place of those that it replaces."""
        declarations = (*(one for one in self.declarations if not replaces(one.owner)), *new)
        if declarations:
            return LimitSources(declarations[-1].limit, self.override, declarations)
        return self._replace(declarations=(), undeclared_ms=self.undeclared_ms or now_ms)

    def overridden(self, limit: KeyLimit | None) -> LimitSources:
        """Return the sources after an operator's command. None leaves only what code declares now."""
        return self._replace(override=limit) if limit or self.declarations else LimitSources()


def limit_of_rate(per_second: float) -> KeyLimit:
    """Return the limit for a Celery task's `rate_limit`. 0 gives one that never binds, for jobs that have its key."""
    rate = min(per_second or RATE_MAX, RATE_MAX)
    jobs = math.ceil(rate * _PERIOD_S)
    return KeyLimit(None, jobs, jobs / rate)
