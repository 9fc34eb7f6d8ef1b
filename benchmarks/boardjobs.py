"""The jobs of the store that `board.py` fills, for the node that `boardpictures.py` starts."""

from __future__ import annotations

import time
from typing import Final

import callboard

TOOK_S: Final = {"mail_receipt": 0.1, "import_row": 0.05, "export_order": 0.2, "charge": 0.4}


@callboard.job(queue="emails")
def mail_receipt(to: str) -> None:
    """Waits as for a mail server."""
    del to
    time.sleep(TOOK_S["mail_receipt"])


@callboard.job(queue="imports")
def import_row(to: str) -> None:
    """Waits as for a database."""
    del to
    time.sleep(TOOK_S["import_row"])


@callboard.job(queue="exports")
def export_order(to: str) -> None:
    """Waits as for a disk."""
    del to
    time.sleep(TOOK_S["export_order"])


@callboard.job(queue="charges")
def charge() -> None:
    """Waits as for a bank."""
    time.sleep(TOOK_S["charge"])
