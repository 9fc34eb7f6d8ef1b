"""DBOS's streams, written within a step, where a write is no checkpoint. Its client listens instead of polling."""

from __future__ import annotations

import os
import signal
from functools import cache, partial
from typing import TYPE_CHECKING

import streamwork
from dbos import DBOS, DBOSClient

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

URL = os.environ["BENCH_URL"]
_write = DBOS.step(name="write")(streamwork.write)


@DBOS.workflow(name="talk")
async def _talk(start_file: str, pause_s: float, seconds: float) -> None:
    await _write(partial(DBOS.write_stream_async, "tokens"), start_file, pause_s, seconds)


def _launch() -> None:
    tuned = {"notification_coalesce_sec": float(given)} if (given := os.environ.get("BENCH_COALESCE_S")) else {}
    DBOS(config={"name": "bench", "system_database_url": URL, "log_level": "WARNING", **tuned})
    DBOS.launch()
    DBOS.register_queue("talk")


def setup() -> list[str]:
    """Make the tables, and return the worker's command."""
    _launch()
    DBOS.destroy()
    return ["-c", "import dbos_streams; dbos_streams.serve()"]


def serve() -> None:
    """Be the worker."""
    _launch()
    signal.pause()


@cache
def _client() -> DBOSClient:
    return DBOSClient(system_database_url=URL, use_listen_notify=True)


async def push(*arguments: object) -> str:
    """Start a stream, and return its id."""
    handle = await _client().enqueue_async({"workflow_name": "talk", "queue_name": "talk"}, *arguments)
    return handle.get_workflow_id()


def values(job_id: str) -> AsyncIterator[object]:
    """Return a stream's values."""
    return _client().read_stream_async(job_id, "tokens")
