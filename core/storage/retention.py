"""Retention of ended jobs and entity states: the stores' defaults, and the operator's rules."""

from __future__ import annotations

from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.checks import DELAY_MAX_S, seconds, whole
from callboard.core.errors import InvalidArgument
from callboard.core.records import RESULT_TTL_S

if TYPE_CHECKING:
    from collections.abc import Mapping

STORE: Final = ""
"""The name of the store's own rule among those of queues."""
RULES_MAX: Final = 200
_JOBS_MAX: Final = 10**12
_DAY_S: Final = 86_400.0
_DEFAULT_TTLS_MS: Final = frozenset(round(ttl_s * 1000) for ttl_s in (RESULT_TTL_S, _DAY_S, 366 * _DAY_S, DELAY_MAX_S))
"""The stored `result_ttl` of jobs that ask for none: callboard's default, and those of Celery's and Django's tasks."""
ARGUMENTS_MAX_MB: Final = 1024
"""The default total size, in MiB, of the arguments that a SQL store retains for completed and cancelled jobs."""


class Retention(NamedTuple):
    """A store's retention limits. `prune` removes whatever exceeds one of them, oldest first.

    Attributes:
        finished_max: The maximum number of completed and cancelled rows.
        finished_age_s: Their maximum age, in seconds since they ended.
        failed_max: The maximum number of failed jobs.
        failed_age_s: Their maximum age, in seconds since they failed.
        ids_age_s: The time for which a removed job's id is remembered after it ended. It outlasts any retry of a push.
        finished_least_s: The minimum retention of completed and cancelled rows, regardless of their number, so that a
            producer of a million jobs can still fetch their results.
    """

    finished_max: int = 10_000
    finished_age_s: float = 86_400.0
    failed_max: int = 10_000
    failed_age_s: float = 30 * 86_400.0
    ids_age_s: float = 7 * 86_400.0
    finished_least_s: float = 0.0


SQL_RETENTION: Final = Retention(
    finished_max=100_000,
    finished_age_s=_DAY_S,
    failed_max=1_000_000,
    failed_age_s=366 * _DAY_S,
    ids_age_s=600.0,
    finished_least_s=600.0,
)
REDIS_RETENTION: Final = SQL_RETENTION._replace(failed_max=100_000)


class RetentionRule(NamedTuple):
    """The retention of a store or a queue, as returned by `Client.retention`. Ages are in seconds.

    Attributes:
        completed_s: The age at which completed and cancelled jobs are removed.
        completed_max: Their maximum number.
        completed_min_age_s: The age below which they stay, whatever their number.
        failed_s: The age at which failed jobs are removed.
        failed_max: Their maximum number.
        ids_s: The time for which an ended job's id is remembered at least.
        state_s: The time without a change after which an entity's state is removed. None means never.
    """

    completed_s: float | None = None
    completed_max: int | None = None
    completed_min_age_s: float | None = None
    failed_s: float | None = None
    failed_max: int | None = None
    ids_s: float | None = None
    state_s: float | None = None


KEEP_ALL: Final = RetentionRule(DELAY_MAX_S, _JOBS_MAX, None, DELAY_MAX_S, _JOBS_MAX)
_LIMITS: Final = {
    "completed_s": "finished_age_s",
    "completed_max": "finished_max",
    "failed_s": "failed_age_s",
    "completed_min_age_s": "finished_least_s",
    "failed_max": "failed_max",
    "ids_s": "ids_age_s",
}
"""The field of Retention that each field of a rule overrides."""


class RetentionSettings(NamedTuple):
    """The operator's rules, in which None inherits a value.

    Attributes:
        queues: The rules by queue name, and the store's under STORE.
        keys: The rules by serial key or key prefix.
        unreadable: The number of rules that could not be read.
    """

    queues: Mapping[str, RetentionRule] = MappingProxyType({})
    keys: Mapping[str, RetentionRule] = MappingProxyType({})
    unreadable: int = 0

    def rule(self, queue: str | None = None, key: str | None = None) -> RetentionRule:
        """Return what is set for exactly this queue, this key, or the store."""
        return (self.keys.get(key) if key else self.queues.get(queue or STORE)) or RetentionRule()

    def merged(self, queue: str | None, key: str | None, given: Mapping[str, Any], *, reset: bool) -> RetentionRule:
        """Return `rule` with the given values that are not None. With `reset`, it has only those."""
        rule = RetentionRule() if reset else self.rule(queue, key)
        return rule._replace(**{name: value for name, value in given.items() if value is not None})

    def with_rule(self, queue: str | None, key: str | None, rule: RetentionRule) -> RetentionSettings:
        """Return the settings with the rule of this queue, this key or the store replaced. An empty one is removed."""
        rules = {**self.keys, key: rule} if key else {**self.queues, queue or STORE: rule}
        rules = {name: one for name, one in rules.items() if one != RetentionRule()}
        return self._replace(keys=rules) if key else self._replace(queues=rules)

    def of(self, defaults: Retention, queue: str = STORE) -> Retention:
        """Return the limits that apply to a queue."""
        found = defaults._replace(
            **{
                limit: value
                for rule in (self.rule(), self.rule(queue))
                for name, limit in _LIMITS.items()
                if (value := getattr(rule, name)) is not None
            }
        )
        return found._replace(finished_least_s=min(found.finished_least_s, found.finished_age_s))

    def by_queue(self, defaults: Retention) -> dict[str, Retention]:
        """Return the limits of each queue with a rule, and under STORE those that all other queues share."""
        return {queue: self.of(defaults, queue) for queue in (STORE, *self.queues)}

    def in_force(self, store_name: str, queue: str = STORE) -> RetentionRule:
        """Return a queue's rule with all inherited values, on the kind of store that has this name."""
        limits = self.of({"memory": Retention(), "redis": REDIS_RETENTION}.get(store_name, SQL_RETENTION), queue)
        return self.rule()._replace(**{name: getattr(limits, limit) for name, limit in _LIMITS.items()})

    def state_age_s(self, key: str) -> float | None:
        """Return the retention of a key's state: by its own rule, its longest prefix's, or the store's."""
        prefixes = [one for one in self.keys if one.endswith("*") and key.startswith(one[:-1])]
        return self.rule(key=key if key in self.keys else max(prefixes, key=len, default=None)).state_s

    @property
    def shortest_s(self) -> float:
        """The shortest age in any rule, at most a day. Clean-ups come at least this often."""
        return min(
            [
                _DAY_S,
                *(
                    age_s
                    for rule in (*self.queues.values(), *self.keys.values())
                    for age_s in (rule.completed_s, rule.completed_min_age_s, rule.failed_s, rule.ids_s, rule.state_s)
                    if age_s
                ),
            ]
        )


def check_rule(rule: RetentionRule, queue: str | None = None, key: str | None = None) -> None:
    """Validate a rule for a queue, a key or the store. Raises InvalidArgument."""
    for name, value in rule._asdict().items():
        if value is not None and name.endswith("_max"):
            whole(value, name, 0, _JOBS_MAX)
        elif value is not None and seconds(value, name.removesuffix("_s")) < 1:
            raise InvalidArgument(f"{name.removesuffix('_s')} must be at least a second, not {value!r}")
    if queue is not None and (rule.ids_s or rule.state_s or key):
        raise InvalidArgument("ids and entity states belong to no queue: set their retention without a queue")
    if key is not None and rule._replace(state_s=None) != RetentionRule():
        raise InvalidArgument("a key has a retention only for its state: set that of jobs without a key")


def age_text(age_s: float | None) -> str:
    """Format an age as the command line takes it, such as `90s` or `7d`."""
    if age_s is None:
        return "no limit"
    size, unit = next(
        (one for one in ((_DAY_S, "d"), (3_600, "h"), (60, "m")) if age_s and not age_s % one[0]), (1, "s")
    )
    return f"{age_s / size:.10g}{unit}"


# A job's own `result_ttl` keeps it beyond the retention, and a default one does not. Only the number is stored, so an
# own one that equals a default is stored a millisecond shorter.


def as_default_ttl(ttl_s: float) -> float:
    """Return the option by which callboard's own code passes one of the default values of `result_ttl`."""
    return ttl_s - 0.0001


def stored_ttl_s(option_s: float | None) -> float:
    """Return the value to store for a job's `result_ttl` option."""
    if option_s is None:
        return RESULT_TTL_S
    return option_s - 0.001 if option_s * 1000 in _DEFAULT_TTLS_MS else round(option_s, 3)


def pinned_ms(ttl_ms: int) -> int:
    """Return for how long a stored `result_ttl` keeps its completed job, whatever the retention."""
    return 0 if ttl_ms in _DEFAULT_TTLS_MS else ttl_ms
