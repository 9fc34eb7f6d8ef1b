"""A TCP proxy before a server: a bad link that the test steers. It counts what it did, and how often clients waited."""

from __future__ import annotations

import asyncio
import random
import socket
import struct
import threading
from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING
from urllib.parse import urlsplit, urlunsplit

from kit import eventually

if TYPE_CHECKING:
    from collections.abc import Callable

THERE, BACK = "there", "back"
"""The two ways: from clients to the server, and from it to them."""
_PIECE_BYTES = 65_536
_ANSWER_S = 10.0
_AT_ONCE = struct.pack("ii", 1, 0)
"""SO_LINGER on, of zero seconds: what closes such a socket sends RST."""


def through(url: str, port: int) -> str:
    """The address of a server by way of a proxy that listens on that port."""
    at = urlsplit(url)
    return urlunsplit(at._replace(netloc=at.netloc.replace(f":{at.port}", f":{port}")))


class Proxy:
    """Listens on a free port of 127.0.0.1 and passes everything on, over a link that may be bad from now on.

    A piece is what one read gives: a request or an answer, or a part of one. While a way is cut, nothing passes there
    (the ends of connections neither), and connections stay open; a connect is answered by this machine all the same,
    and reaches the server when both ways are whole.

    Attributes:
        delay_s, jitter_s: each piece is so late, more or less, in each way; they stay in order.
        bytes_per_s: the bandwidth of each connection, in each way; 0: no limit.
        reset_every: each so many pieces, of all connections together, the one that carries the piece is reset at both
            ends (RST), and the piece is lost; 0: never.
        did: how many pieces were "late"; how many connections were "reset", were held "there" or "back" by a cut,
            and at its end went "on" or were "lost".
        round_trips: says of each connection, by its client's port, how often the client spoke after the server.
        asked: the same, in how many pieces the client spoke.
    """

    def __init__(self, port: int, seed: int = 0) -> None:
        """Listen; `seed` is of the jitter."""
        self.delay_s = self.jitter_s = 0.0
        self.reset_every = 0
        self.bytes_per_s = 0
        self.port = 0
        self.did: Counter[str] = Counter()
        self.round_trips: Counter[int] = Counter()
        self.asked: Counter[int] = Counter()
        self.chance = random.Random(seed)
        self.connections: set[_Connection] = set()
        self.flowing: dict[str, asyncio.Event] = {}
        self.pieces = 0
        self._target = port
        self._ready = threading.Event()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run, name="proxy", daemon=True)
        self._thread.start()
        assert self._ready.wait(_ANSWER_S), "the proxy does not listen"

    def cut(self, *ways: str) -> None:
        """Let nothing pass these ways (THERE, BACK; both, unless told) from now on."""
        self._do(lambda: [self.flowing[way].clear() for way in ways or (THERE, BACK)])

    def heal(self, *, late: bool = True) -> None:
        """End a cut, delays and resets.

        Args:
            late: what a cut held comes through after all, as TCP's retransmissions would; else connections of which
                it held something are reset, as by a router that has forgotten them.
        """
        self.delay_s = self.jitter_s = 0.0
        self.reset_every = 0
        self._do(lambda: self._open(late=late))

    def lose_reply(self) -> None:
        """Wait until a cut of BACK holds a reply, then reset its connection and end the cut.

        Others can see a commit before its reply gets here, and `heal` would let that reply through.
        """
        eventually(lambda: any(BACK in one.held for one in self.connections.copy()), _ANSWER_S, "a reply is held")
        self.heal(late=False)

    def close(self) -> None:
        """Cut every connection and listen no more."""
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(_ANSWER_S)

    def _do(self, what: Callable[[], object]) -> None:
        """On the proxy's thread; returns when it is done."""

        async def call() -> None:
            what()

        asyncio.run_coroutine_threadsafe(call(), self._loop).result(_ANSWER_S)

    def _open(self, *, late: bool) -> None:
        for connection in self.connections.copy():
            if connection.held:
                self.did["on" if late else "lost"] += 1
                if not late:
                    connection.reset()
                connection.held.clear()
        for latch in self.flowing.values():
            latch.set()

    def _run(self) -> None:
        server = self._loop.run_until_complete(self._listen())
        self._loop.run_forever()
        server.close()  # who connects from now on would be left in the middle
        tasks = asyncio.all_tasks(self._loop)
        for task in tasks:
            task.cancel()
        self._loop.run_until_complete(asyncio.wait(tasks) if tasks else asyncio.sleep(0))
        self._loop.close()

    async def _listen(self) -> asyncio.Server:
        for way in (THERE, BACK):
            self.flowing[way] = asyncio.Event()
            self.flowing[way].set()
        server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.port = server.sockets[0].getsockname()[1]
        self._ready.set()
        return server

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for latch in self.flowing.values():
            await latch.wait()
        try:
            there, back = await asyncio.open_connection("127.0.0.1", self._target)
        except OSError:
            writer.close()
            return
        connection = _Connection(self, writer, back)
        self.connections.add(connection)
        with suppress(asyncio.CancelledError):  # the proxy is closed
            await asyncio.wait(
                [
                    asyncio.ensure_future(way)
                    for way in (connection.pass_on(THERE, reader, back), connection.pass_on(BACK, there, writer))
                ]
            )
        self.connections.discard(connection)
        for end in (writer, back):  # whichever of them broke
            end.close()


class _Connection:
    """One client's, and its counterpart to the server."""

    def __init__(self, proxy: Proxy, client: asyncio.StreamWriter, server: asyncio.StreamWriter) -> None:
        self.held: set[str] = set()
        self._proxy = proxy
        self._ends = client, server
        self._port = client.get_extra_info("peername")[1]
        self._answered = True
        self._reset = False

    def reset(self) -> None:
        """End it at both ends, with RST."""
        self._reset = True
        for end in self._ends:
            with suppress(OSError):  # it was closed already
                end.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _AT_ONCE)
            end.transport.abort()

    async def pass_on(self, way: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """One way: each piece as late as it came, so that the rate is what it was."""
        pieces: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()
        sender = asyncio.create_task(self._send(way, pieces, writer))
        due_s = 0.0
        try:
            while data := await reader.read(_PIECE_BYTES):
                self._count(way)
                due_s = max(due_s, self._due_s())
                pieces.put_nowait((due_s, data))
                if self._proxy.bytes_per_s:
                    await asyncio.sleep(len(data) / self._proxy.bytes_per_s)
        except OSError:  # cut by one end; the other learns of it
            pass
        pieces.put_nowait((max(due_s, self._due_s()), b""))
        await sender

    def _count(self, way: str) -> None:
        if way == THERE:
            self._proxy.round_trips[self._port] += self._answered
            self._proxy.asked[self._port] += 1
        self._answered = way == BACK

    def _due_s(self) -> float:
        proxy = self._proxy
        late_s = proxy.delay_s + proxy.chance.uniform(-proxy.jitter_s, proxy.jitter_s)
        if late_s <= 0.0:
            return asyncio.get_running_loop().time()
        proxy.did["late"] += 1
        return asyncio.get_running_loop().time() + late_s

    async def _send(self, way: str, pieces: asyncio.Queue[tuple[float, bytes]], writer: asyncio.StreamWriter) -> None:
        loop, latch = asyncio.get_running_loop(), self._proxy.flowing[way]
        while True:
            due_s, data = await pieces.get()
            await asyncio.sleep(max(0.0, due_s - loop.time()))
            if not latch.is_set():
                if way not in self.held:
                    self._proxy.did[way] += 1
                    self.held.add(way)
                await latch.wait()
            if self._reset or self._is_to_be_reset():
                return
            if not data:
                writer.close()
                return
            writer.write(data)
            try:
                await writer.drain()
            except OSError:
                return

    def _is_to_be_reset(self) -> bool:
        proxy = self._proxy
        proxy.pieces += 1
        if not proxy.reset_every or proxy.pieces % proxy.reset_every:
            return False
        proxy.did["reset"] += 1
        self.reset()
        return True
