"""The ids and names of jobs for Celery's tasks, whose own may be any text."""

from __future__ import annotations

import re
from hashlib import sha256
from typing import Final

from callboard.core.checks import NAME_MAX
from callboard.core.definitions.options import TAG_MAX
from callboard.core.storage.key_spec import KEY_MAX

ADMIN_JOB: Final = "admin:celery"
"""The job of a stored cron entry that sends a task. Its arguments are `task`, `args`, `kwargs` and `queue`."""
_OTHER: Final = re.compile(r"\A[^A-Za-z0-9_]|[^A-Za-z0-9_.:@/+-]")
_ESCAPED: Final = re.compile(r"(?:_\+[0-9A-F]{2})+")
_DIGITS: Final = 16


def escape(name: str, length_max: int = NAME_MAX) -> str:
    """Return a valid name: `High Priority` becomes `High_+20Priority`, and a long one ends with a digest."""
    valid = _OTHER.sub(lambda found: "".join(f"_+{byte:02X}" for byte in found[0].encode(errors="replace")), name)
    return valid if len(valid) <= length_max else f"{valid[: length_max - _DIGITS - 1]}:{digest(name)}"


def unescape(name: str) -> str:
    """Return the application's own name."""
    found = _ESCAPED.sub(lambda found: bytes.fromhex(found[0].replace("_+", "")).decode(errors="replace"), name)
    return found if escape(found) == name else name


def digest(text: str) -> str:
    """Return 16 hex digits that stand for a text."""
    return sha256(text.encode("utf-8", "surrogatepass")).hexdigest()[:_DIGITS]


def job_id_of(task_id: object) -> str:
    """Return the id of a task's first job, which is also the tag of all its jobs."""
    return escape(str(task_id), TAG_MAX)


def later_job_id(first_id: str, queue: str, delivery_tag: str) -> str:
    """Return the id of a further job of a task, such as a retry."""
    return f"{first_id}+{digest(f'{queue} {delivery_tag}')}"


def rate_key(task: str) -> str:
    """Return the limit key of a task's `rate_limit`."""
    return escape(f"rate:{task}", KEY_MAX)
