"""The features. Each is named as its folders are, in the source and in the tests."""

from __future__ import annotations

import re
from functools import cache
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tiers.cases import Case

SQL_STORES = ("sqlite", "postgresql", "mariadb", "mysql")
FEATURES = (
    *SQL_STORES,
    "redis",
    "etcd",
    "consul",
    "zookeeper",
    "actors",
    "agents",
    "api",
    "celery",
    "cli",
    "cluster",
    "config",
    "control",
    "distributed",
    "django",
    "docs",
    "durable",
    "examples",
    "execution",
    "executors",
    "kv",
    "leader",
    "limits",
    "migration",
    "monitoring",
    "pushes",
    "reads",
    "runtime",
    "scheduling",
    "security",
    "system",
    "testing",
    "web",
    "workflows",
    "erasure",
)


@cache
def _names(path: str) -> set[str]:
    """Return a file's folders and the words of its name. What lies directly in `sql` belongs to each SQL store."""
    names = set(re.split(r"[/_.]", path))
    return names | set(SQL_STORES) if "sql" in names and names.isdisjoint(SQL_STORES) else names


def features_of(paths: Iterable[str]) -> list[str]:
    """Return the features that these files belong to."""
    names = {name for path in paths for name in _names(path)}
    return [feature for feature in FEATURES if feature in names]


def is_about(case: Case, feature: str) -> bool:
    """Return whether a case tests a feature: by its file's path, or by the store or backend that it runs on."""
    return feature in case.runs_on or feature in _names(case.file)
