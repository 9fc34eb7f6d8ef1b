"""The network between a contender and its server: added latency, and the count of requests."""

from __future__ import annotations

import asyncio
import re
import selectors
from collections import Counter
from concurrent.futures import Future
from contextlib import suppress
from threading import Thread

import venvs

HOST = "127.0.0.1"
_READ_BYTES = 1 << 18


class Latency:
    """A TCP proxy that delays each direction by half of `rtt_ms`.

    The tests' proxy is too coarse for this: it waits by epoll, which rounds each timeout up to a millisecond.
    """

    def __init__(self, server_port: int, rtt_ms: float) -> None:
        self.rtt_ms = rtt_ms
        self._server_port = server_port
        self._loop = asyncio.SelectorEventLoop(selectors.SelectSelector())
        self._closed = asyncio.Event()
        self._listening = Future[int]()
        self._thread = Thread(target=self._run, name="latency", daemon=True)
        self._thread.start()
        self.port = self._listening.result(60.0)

    def close(self) -> None:
        """Stop listening, and close all connections."""
        self._loop.call_soon_threadsafe(self._closed.set)
        self._thread.join()

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(self._listen())

    async def _listen(self) -> None:
        server = await asyncio.start_server(self._serve, HOST, 0)
        self._listening.set_result(server.sockets[0].getsockname()[1])
        await self._closed.wait()
        server.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        server_reader, server_writer = await asyncio.open_connection(HOST, self._server_port)
        with suppress(asyncio.CancelledError):  # the proxy is closed
            await asyncio.gather(self._forward(reader, server_writer), self._forward(server_reader, writer))

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        due_s = 0.0
        try:
            with suppress(ConnectionError):
                while data := await reader.read(_READ_BYTES):
                    due_s = max(due_s + 1e-6, self._loop.time() + self.rtt_ms / 2_000)  # in order, if rtt_ms falls
                    self._loop.call_at(due_s, writer.write, data)
            await asyncio.sleep(due_s - self._loop.time() + 0.001)
        finally:
            writer.close()


def requests_to(port: int) -> Counter[str]:
    """Return the packets with data that a local server got on each open connection. Raise Unavailable without `ss`."""
    lines = venvs.run(
        ["ss", "--tcp", "--info", "--numeric", "--oneline", "state", "established", "src", f"{HOST}:{port}"]
    )
    return Counter({client: int(count) for client, count in re.findall(rf":{port}\s+(\S+).*data_segs_in:(\d+)", lines)})
