"""Servers and loaded programs for all processes of a run at once: `python -m servers.host SOCKET`.

It ends when its standard input does. Who asks sends a kind (a server's, or a program of commandhost.py) and a newline
on the socket, and gets one line of JSON: {"url": ...}, {"skip": why} or {"fail": why}. A process of its own, since a
server ends with the thread that started it.
"""

from __future__ import annotations

import json
import os
import selectors
import socket
import subprocess
import sys
import threading
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest

_ASK_S = 180.0  # one server is started after the other
_END_S = 60.0
_KINDS = ("redis", "postgresql", "mariadb", "etcd", "consul", "zookeeper", "mysql")
_LINE = 4_096


class Host:
    """The process, as the run's first process sees it."""

    def __init__(self, folder: str, environment: dict[str, str]) -> None:
        self.address = str(Path(folder) / "servers")
        command = [sys.executable, "-m", "servers.host", self.address]
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            cwd=Path(__file__).parent.parent,
            env=environment,
            start_new_session=True,  # a Ctrl-C is for the run, which then ends it
        )
        self._process.stdout.readline()  # it listens

    def start_early(self) -> None:
        """Have all servers fetched and started in the background, since collecting the tests leaves a core idle."""
        threading.Thread(target=self._ask_for_all, daemon=True).start()

    def _ask_for_all(self) -> None:
        for kind in _KINDS:
            if not os.environ.get(f"CALLBOARD_TEST_{kind.upper()}_URL"):
                # The tests that need this server get the same answer, and report it.
                with suppress(OSError, pytest.skip.Exception, pytest.fail.Exception):
                    ask(self.address, kind)

    def close(self) -> None:
        """End the servers, and it."""
        self._process.stdin.close()
        self._process.wait(_END_S)
        self._process.stdout.close()


def ask(address: str, kind: str) -> str:
    """The address of the run's server of a kind.

    Raises:
        pytest.skip.Exception, pytest.fail.Exception: Raised when there is none, as where it was to be started.
    """
    with socket.socket(socket.AF_UNIX) as asking:
        asking.settimeout(_ASK_S)
        asking.connect(address)
        asking.sendall(f"{kind}\n".encode())
        with asking.makefile() as answering:
            answer = json.loads(answering.readline() or '{"fail": "the host of the servers has ended"}')
    if "skip" in answer:
        pytest.skip(answer["skip"])
    if "fail" in answer:
        pytest.fail(answer["fail"], pytrace=False)
    return answer["url"]


class _Servers:
    """Those that were asked for."""

    def __init__(self, ending: ExitStack) -> None:
        self._ending = ending
        self._replies: dict[str, dict[str, Any]] = {}

    def answer(self, kind: str) -> dict[str, Any]:
        if kind not in self._replies:
            self._replies[kind] = self._start(kind)
        return self._replies[kind]

    def _start(self, kind: str) -> dict[str, Any]:
        import commandhost  # noqa: PLC0415 - it takes a moment, and most runs of one file need none

        import servers  # noqa: PLC0415 - as above

        if kind in commandhost.PROGRAMS:
            program = commandhost.Host(kind)
            self._ending.callback(program.close)
            return {"url": program.address}

        try:
            return {"url": self._ending.enter_context(getattr(servers, kind)()).url}
        except pytest.skip.Exception as error:
            return {"skip": str(error)}
        except (pytest.fail.Exception, servers.Broken) as error:
            return {"fail": str(error)}


def _serve(address: str) -> None:
    with ExitStack() as ending, socket.socket(socket.AF_UNIX) as listening, selectors.DefaultSelector() as waiting:
        listening.bind(address)
        listening.listen(64)
        waiting.register(listening, selectors.EVENT_READ)
        waiting.register(sys.stdin, selectors.EVENT_READ)
        print("listening", flush=True)  # noqa: T201 - to who started it
        its = _Servers(ending)
        while sys.stdin not in [key.fileobj for key, _ in waiting.select()]:
            with suppress(OSError), listening.accept()[0] as asking:  # who asked may have ended meanwhile
                asking.settimeout(1.0)
                kind = asking.recv(_LINE).decode().strip()
                asking.sendall(json.dumps(its.answer(kind)).encode() + b"\n")


if __name__ == "__main__":
    sys.path.append(str(Path(__file__).parents[1] / "support"))  # for commandhost
    _serve(sys.argv[1])
