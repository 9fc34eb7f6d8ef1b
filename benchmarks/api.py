"""The HTTP API: pushes a second, and the cost of open streams.

    .venv/bin/python benchmarks/api.py sqlite redis postgresql

It starts the stores and one `callboard api` for each. The clients are in this process. Needs Linux.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import re
import secrets
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import measure
from places import Places

import callboard
from callboard.backends.system import raise_file_limit
from callboard.config.api_tokens import make_token

if TYPE_CHECKING:
    from collections.abc import Iterator

CLIENTS = 16
DEADLINE_S = 300


@callboard.job(name="api.echo")
def echo(text: str) -> None:
    """Emit one piece."""
    callboard.current_job().emit(text)


@contextmanager
def command(url: str, folder: Path, *args: str) -> Iterator[subprocess.Popen[str]]:
    """Run a command of callboard with this file as its app."""
    with (
        (folder / f"{args[0]}.log").open("w") as log,
        subprocess.Popen(
            [sys.executable, "-m", "callboard", *args, "--app", "api"],
            cwd=Path(__file__).parent,
            text=True,
            env=os.environ | {"CALLBOARD_STORE": url},
            stdout=subprocess.PIPE,
            stderr=log,
        ) as process,
    ):
        try:
            yield process
        finally:
            process.terminate()


async def pushes_per_s(port: int, clients: int, duration_s: float) -> float:
    """Return the rate of clients that each push one job after the other, on a connection of their own."""
    body = '{"job": "api.echo", "args": {"text": "hello"}}'
    request = (
        f"POST /v1/jobs HTTP/1.1\r\nHost: api\r\nAuthorization: Bearer {make_token('bench', push=['*'])}\r\n"
        f"Content-Length: {len(body)}\r\n\r\n{body}"
    ).encode()

    async def client() -> int:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        count = 0
        while time.monotonic() < began_s + duration_s:
            writer.write(request)
            if not (response := await reader.readuntil(b"}")).startswith(b"HTTP/1.1 201"):
                raise RuntimeError(response)
            count += 1
        writer.close()
        return count

    began_s = time.monotonic()
    return sum(await asyncio.gather(*(client() for _ in range(clients)))) / (time.monotonic() - began_s)


async def open_stream(port: int, link: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Return a connection whose stream has begun."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(f"GET {link}/stream HTTP/1.1\r\nHost: api\r\n\r\n".encode())
    await reader.readuntil(b"id: start")
    return reader, writer


async def measure_store(url: str, folder: Path, streams: int, duration_s: float) -> list[str]:
    """Return the figures of one store. Each stream is of another job, and must deliver its piece."""
    flags = "--address", "127.0.0.1:0", "--rate", "1000000", "--streams-max", str(streams)
    with callboard.connect(url) as queue, command(url, folder, "api", *flags) as server:
        if not (address := re.search(r"http://\S+:(\d+)", server.stdout.readline())):
            sys.exit((folder / "api.log").read_text())
        port, pid = int(address[1]), server.pid
        first, *links = map(queue.link, queue.push_many(echo.bind("hello") for _ in range(streams)))
        opened = [await open_stream(port, first)]
        one_mb = measure.memory([pid]).rss_mb
        opened += await asyncio.gather(*(open_stream(port, link) for link in links))
        before_s = measure.cpu_s(pid)
        await asyncio.sleep(duration_s)
        idle = (measure.cpu_s(pid) - before_s) / duration_s
        all_mb, store_port = measure.memory([pid]).rss_mb, urlsplit(url).port
        connections = "-" if store_port is None else str(connections_to(pid, store_port))
        with command(url, folder, "node", "--executor", "thread"):
            for reader, writer in opened:
                await reader.readuntil(b'"hello"')
                await reader.readuntil(b"completed")
                writer.close()
        rates = [f"{await pushes_per_s(port, clients, duration_s):,.0f}" for clients in (1, CLIENTS)]
    return [*rates, f"{one_mb:.0f}", f"{all_mb:.0f}", f"{idle:.0%}", connections]


def connections_to(pid: int, port: int) -> int:
    """Return the number of a process's TCP connections to a port."""
    ours = {os.path.realpath(one).rpartition("[")[2][:-1] for one in Path(f"/proc/{pid}/fd").iterdir()}
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
    return len({row[9] for row in rows if row[2].endswith(f":{port:04X}")} & ours)


def main() -> None:
    """Print a table with a row for each store."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stores", nargs="+", choices=["sqlite", "redis", "postgresql", "mariadb"])
    parser.add_argument("--streams", type=int, default=1_000)
    parser.add_argument("--seconds", type=float, default=5.0, help="of each measurement")
    parser.add_argument("--output", type=Path, help="a folder for api.json")
    given = parser.parse_args()
    os.environ.update(CALLBOARD_API_KEY=secrets.token_hex(32), CALLBOARD_API_URL="/")
    raise_file_limit()
    print(f"{len(os.sched_getaffinity(0))} cores, load average {os.getloadavg()[0]:.1f}")
    with Places() as places:
        rows = [
            [
                kind,
                *asyncio.run(
                    asyncio.wait_for(
                        measure_store(places.fresh(kind), places.folder(), given.streams, given.seconds), DEADLINE_S
                    )
                ),
            ]
            for kind in given.stores
        ]
    print(
        measure.table(
            [
                "store",
                "pushes/s, 1 client",
                f"{CLIENTS} clients",
                "RSS in MiB, 1 stream",
                f"{given.streams:,} streams",
                "their CPU when idle",
                "store connections",
            ],
            rows,
        )
    )
    if given.output:
        (given.output / "api.json").write_text(json.dumps(rows))


if __name__ == "__main__":
    main()
