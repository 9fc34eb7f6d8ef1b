"""A cron job for the dashboard. It has its own module, or every process that imports test jobs would have it."""

from __future__ import annotations

import callboard


@callboard.job(queue="reports", cron="*/20 * * * *")
def sales_report() -> None:
    """Runs on a schedule."""
