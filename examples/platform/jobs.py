"""The jobs of an integration platform. Each belongs to a customer, who is its tenant."""

from __future__ import annotations

import json
import os
from hashlib import sha256
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import callboard

callboard.prefix_jobs(__name__, "platform")

CHUNK_ROWS = 100
TIMEOUT_S = 10


@callboard.job(
    tenant="{customer}",
    serial=callboard.Serial("webhooks:{customer}", on_failure="hold"),
    tags=["webhooks:{customer}"],
    max_attempts=8,
    retry_after=[1, 10, 60, 600, 3600],
)
def deliver(customer: str, event: dict[str, Any]) -> int:
    """Post an event to the customer's endpoint. If that fails for good, their later events wait."""
    url = f"{os.environ.get('WEBHOOK_URL', 'http://127.0.0.1:8080')}/{customer}"
    headers = {"Content-Type": "application/json", "Webhook-Id": callboard.current_job().id}
    request = Request(url, json.dumps(event).encode(), headers)  # noqa: S310 - the operator sets the address
    try:
        with urlopen(request, timeout=TIMEOUT_S) as response:  # noqa: S310 - as above
            return int(response.status)
    except HTTPError as error:
        error.close()
        if error.code == HTTPStatus.GONE:
            raise callboard.PermanentError("410 Gone") from error
        raise


@callboard.job(tenant="{customer}", unique="{customer}", aliases=["platform.run_sync"])
def sync(customer: str) -> None:
    """Stand in for a customer's periodic work. The unique key skips a tick while the last one runs."""
    deliver.push(customer, {"type": "sync.finished"})


@callboard.job(tenant="{customer}")
def import_chunk(customer: str, rows: list[str]) -> int:
    """Store some addresses. A repeat writes the same file."""
    if bad := [row for row in rows if "@" not in row]:
        raise callboard.PermanentError(f"not an address: {bad[0]!r}")
    folder, text = Path("contacts", customer), "\n".join(rows)
    folder.mkdir(parents=True, exist_ok=True)
    (folder / f"{sha256(text.encode()).hexdigest()}.txt").write_text(text)
    return len(rows)


def import_of(customer: str, rows: list[str]) -> callboard.Workflow:
    """Return the workflow that imports these rows, in chunks."""
    starts = range(0, len(rows), CHUNK_ROWS)
    chunks = [import_chunk.bind(customer, rows[start : start + CHUNK_ROWS]) for start in starts]
    return callboard.Workflow("import").add("chunks", chunks)
