"""What the last line of `make test` says of the stores and backends that went untested."""

from __future__ import annotations

import re
from collections import Counter

_NO_SERVER = re.compile(r"no (\w+) server: ")


def skip_reason(server: str, cause: str) -> str:
    """Return the reason for skipping a test whose server is missing, in the form that `summary` counts."""
    return f"no {server} server: {cause}"


def summary(skip_reasons: list[str]) -> str:
    """Return a line that names each missing server."""
    skipped = Counter(found[1] for reason in skip_reasons if (found := _NO_SERVER.search(reason)))
    missing = ", ".join(f"{server} ({count} skipped)" for server, count in sorted(skipped.items()))
    return f"NOT TESTED, for lack of a server: {missing}." if missing else ""
