"""The application of the idle nodes: one cron entry that is seldom due."""

from __future__ import annotations

import callboard


@callboard.job(cron="0 0 29 2 *")
def leap_day() -> None:
    """Do nothing."""
