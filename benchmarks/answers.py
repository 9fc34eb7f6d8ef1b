"""A small HTTP server for jobs that call one: it prints its port, and answers each call after 100 ms."""

from __future__ import annotations

import asyncio
import subprocess
import sys

AFTER_S = 0.1
WAITING = 1_000
"""Connections that may wait to be accepted."""
ANSWER = b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 4\r\nConnection: close\r\n\r\ndone"


class Answers:
    """The server in a process of its own; it ends with this one's."""

    def __init__(self) -> None:
        self._process = subprocess.Popen([sys.executable, __file__], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.port = int(self._process.stdout.readline()) if self._process.stdout else 0

    def close(self) -> None:
        """End it."""
        self._process.communicate()


async def _answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        await reader.readuntil(b"\r\n\r\n")
        await asyncio.sleep(AFTER_S)
        writer.write(ANSWER)
        await writer.drain()
    except asyncio.IncompleteReadError, ConnectionError:
        pass  # the caller was ended
    finally:
        writer.close()


async def _serve() -> None:
    server = await asyncio.start_server(_answer, "127.0.0.1", 0, backlog=WAITING)
    print(server.sockets[0].getsockname()[1], flush=True)
    await asyncio.get_running_loop().run_in_executor(None, sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(_serve())
