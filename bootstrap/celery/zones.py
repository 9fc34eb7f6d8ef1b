"""The time zone of an app's beat entries."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from callboard.celery.exceptions import ImproperlyConfigured
from callboard.core.errors import InvalidSchedule
from callboard.core.scheduling.cron import zone


def zone_name(conf: Any) -> str:
    """Return `timezone`, else Django's TIME_ZONE, else UTC or, with `enable_utc=False`, the machine's zone.

    Raises:
        ImproperlyConfigured: The machine's zone is needed, and its name can't be found.
    """
    if conf.timezone:
        return str(conf.timezone)
    return "UTC" if conf.enable_utc else _of_machine()


def _of_machine() -> str:
    named = os.environ.get("TZ", "").removeprefix(":") or "/etc/localtime"
    if named.startswith("/"):
        named = str(Path(named).resolve()).rpartition("zoneinfo/")[2]
    with suppress(InvalidSchedule):  # a copy of a zone's file, or a rule such as CET-1
        zone(named)
        return named
    if time.timezone == 0 and not time.daylight:
        return "UTC"
    raise ImproperlyConfigured(
        "enable_utc=False asks for this machine's time zone, whose name can't be found: set "
        "timezone, as in timezone='Europe/Berlin'"
    )
