"""Runs commands and nodes by forks of one process that has them loaded: hundreds of them, started at once.

Each is a process of its own to its end, with its folder, environment, standard streams and exit code. Only its command
line is not its own: a test that looks at that starts it in earnest.
"""

from __future__ import annotations

import gc
import json
import os
import select
import selectors
import signal
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import IO, Any, Final

from pidfds import open_pidfd

from callboard.runtime.exits import end_process

_REQUEST_MAX: Final = 1 << 20
_LISTENS: Final = b"listening\n"
_END_S: Final = 30.0
_SERVERS: Final = (
    "structlog",
    "callboard.backends.cluster.sql",
    "callboard.backends.cluster.server.postgresql",
    "callboard.backends.cluster.server.mariadb",
    "callboard.backends.cluster.redis",
    "callboard.backends.cluster.consul",
    "callboard.backends.cluster.zookeeper",
    "callboard.backends.store.sql.postgresql.store",
    "callboard.backends.store.sql.mariadb.store",
)
"""Not etcd: what grpc has begun does not go on in a fork."""
PROGRAMS: Final = {
    "callboard": (
        "callboard.__main__",
        "callboard.runtime.serve",
        "callboard.runtime.node",
        "callboard.runtime.node",
        "callboard.client",
        "callboard.control.failed",
        "callboard.cli.app_import",
        "callboard.control.event_stream",
        "callboard.reads.status",
        *_SERVERS,
    ),
    "fault_node": ("fault_node", "callboard.runtime.node", "callboard.runtime.node", *_SERVERS),
    "standalone_elector": ("standalone_elector", *_SERVERS),
    "executor_host_program": ("executor_host_program",),
    "loadedtests": ("loadedtests",),
}
"""Runnable programs: the module whose main() it is, and what it would load later."""


class Forked:
    """A running fork: as much of subprocess.Popen as tests use."""

    cpu_s = 0.0
    """The CPU time of all that were waited for: they are no children of this process, so getrusage() misses them."""

    def __init__(self, answers: socket.socket, streams: tuple[IO[str] | None, ...] = (None, None, None)) -> None:
        """Read its pid, which comes at once."""
        self._answers = answers
        self._lines = answers.makefile()
        self.pid = int(self._lines.readline())
        self.stdin, self.stdout, self.stderr = streams
        self.returncode: int | None = None

    def wait(self, timeout: float | None = None) -> int:
        """Its exit code; as Popen.wait."""
        if self.returncode is None:
            answer = select.poll()  # select() knows only the first 1,024 files of a process
            answer.register(self._answers, select.POLLIN)
            if not answer.poll(None if timeout is None else timeout * 1000):
                raise subprocess.TimeoutExpired(f"process {self.pid}", timeout or 0.0)
            self.returncode, cpu_ms = map(int, self._lines.readline().split() or (-signal.SIGKILL, 0))
            Forked.cpu_s += cpu_ms / 1000
            self._lines.close()
            self._answers.close()
        return self.returncode

    def poll(self) -> int | None:
        """Its exit code, or None while it runs."""
        with suppress(subprocess.TimeoutExpired):
            self.wait(0.0)
        return self.returncode

    def send_signal(self, number: int) -> None:
        """Send it a signal, if it runs."""
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def kill(self) -> None:
        """Kill it, if it runs."""
        self.send_signal(signal.SIGKILL)


class NotLoadedError(Exception):
    """Raised when a program can't be loaded; says what it printed."""


class Host:
    """The loaded process of a program; it ends with this one, and all its forks with it."""

    def __init__(self, program: str, *args: str) -> None:
        """Load it; `args` say what, where the program knows them.

        Raises:
            NotLoadedError: Raised when it ended instead.
        """
        self._folder = tempfile.TemporaryDirectory(prefix="callboard-commands-")
        self.address = str(Path(self._folder.name) / "s")
        self._process = subprocess.Popen(
            [sys.executable, __file__, self.address, program, *args],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        output = self._process.stdout.readline()
        if output != _LISTENS:
            output += self._process.stdout.read()
            self.close()
            raise NotLoadedError(output.decode(errors="replace"))

    def close(self) -> None:
        """End it."""
        self._process.stdin.close()
        self._process.wait(_END_S)
        self._process.stdout.close()
        self._folder.cleanup()


_hosts: list[Host] = []


@cache
def _address(program: str) -> str:
    """Return the preloaded process's address: shared by the run, or private if this process is the whole run."""
    from servers import shared  # noqa: PLC0415 - the loaded process shall not have it, nor pytest, which it needs
    from servers.host import ask  # noqa: PLC0415 - as above

    if shared.host:
        return ask(shared.host, program)
    _hosts.append(Host(program))
    return _hosts[-1].address


def fork(
    address: str,
    args: tuple[str, ...],
    folder: Path,
    env: dict[str, str],
    streams: tuple[int, int, int],
) -> socket.socket:
    """Have the host at this address run its program with these arguments and streams; where it answers `Forked`."""
    asking = socket.socket(socket.AF_UNIX)
    asking.connect(address)
    request = json.dumps([args, str(folder), env]).encode()
    socket.send_fds(asking, [len(request).to_bytes(4, "big")], streams)
    asking.sendall(request)
    return asking


def run(
    args: tuple[str, ...], folder: Path, env: dict[str, str], stdin: str | None, timeout_s: float
) -> tuple[int, str, str]:
    """Exit code and output of a command; raises TimeoutExpired, with the command killed, when it takes longer."""
    with (
        tempfile.TemporaryFile("w+") as given,
        tempfile.TemporaryFile("w+") as out,
        tempfile.TemporaryFile("w+") as err,
    ):
        given.write(stdin or "")
        given.seek(0)
        command = Forked(fork(_address("callboard"), args, folder, env, (given.fileno(), out.fileno(), err.fileno())))
        try:
            code = command.wait(timeout_s)
        except subprocess.TimeoutExpired:
            command.kill()
            command.wait(_END_S)
            raise
        out.seek(0)
        err.seek(0)
        return code, out.read(), err.read()


def start(
    program: str,
    args: tuple[str, ...],
    folder: Path,
    env: dict[str, str],
    *,
    out: IO[str] | None = None,
    err: IO[str] | None = None,
) -> Forked:
    """Start a program with a pipe for its standard input, and for what it writes unless there are files for that."""
    with ExitStack() as ending:

        def pipe(*, written: bool) -> tuple[int, IO[str]]:
            """The fork's end and ours."""
            ends = os.pipe()
            ending.callback(os.close, ends[not written])
            return ends[not written], os.fdopen(ends[written], "w" if written else "r")

        theirs, stdin = pipe(written=True)
        out_fd, stdout = (out.fileno(), None) if out else pipe(written=False)
        err_fd, stderr = (err.fileno(), None) if err else pipe(written=False)
        return Forked(fork(_address(program), args, folder, env, (theirs, out_fd, err_fd)), (stdin, stdout, stderr))


def close() -> None:
    """End the hosts, if there are any."""
    while _hosts:
        _hosts.pop().close()
    _address.cache_clear()


# The loaded process ---------------------------------------------------------------------------------------------------


def _serve(address: str) -> None:
    """Fork for each that asks, and tell it of the end; return in the fork that is to be the program."""
    from callboard.backends.executors.hosts import linux  # noqa: PLC0415 - the tests' side needs none of it

    host = os.getpid()
    gc.collect()
    gc.freeze()
    with socket.socket(socket.AF_UNIX) as listening, selectors.DefaultSelector() as waiting:
        listening.bind(address)
        listening.listen(16)
        waiting.register(listening, selectors.EVENT_READ, _accept)
        waiting.register(sys.stdin, selectors.EVENT_READ, lambda *_: os._exit(0))
        os.write(1, _LISTENS)
        asking = None
        while not asking:
            for key, _ in waiting.select():
                if asking := key.data(waiting, key.fileobj):
                    break
        for key in waiting.get_map().values():
            if isinstance(key.fileobj, int):
                os.close(key.fileobj)
    linux.die_with_parent(host, signal.SIGKILL)
    _become(asking)


def _accept(waiting: selectors.BaseSelector, listening: socket.socket) -> socket.socket | None:
    """Fork for a client; in the fork, return that client."""
    asking, _ = listening.accept()
    pid = os.fork()
    if not pid:
        return asking
    _tell(asking, pid)

    def ended(_: object, pidfd: int) -> None:
        waiting.unregister(pidfd)
        os.close(pidfd)
        _, status, used = os.wait4(pid, 0)
        _tell(asking, os.waitstatus_to_exitcode(status), round((used.ru_utime + used.ru_stime) * 1000))
        asking.close()

    waiting.register(open_pidfd(pid), selectors.EVENT_READ, ended)
    return None


def _tell(asking: socket.socket, *numbers: int) -> None:
    with suppress(BrokenPipeError):  # the client has waited long enough
        asking.sendall(f"{' '.join(map(str, numbers))}\n".encode())


def _become(asking: socket.socket) -> None:
    """Take over what was asked for."""
    size, streams, _, _ = socket.recv_fds(asking, 4, 3)
    request = b""
    while len(request) < int.from_bytes(size, "big"):
        request += asking.recv(_REQUEST_MAX)
    asking.close()
    args, folder, env = json.loads(request)
    os.setsid()
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(env)
    time.tzset()
    sys.argv[1:] = args


def _main(address: str, program: str, *args: str) -> Any:
    """Load a program, and be it in each fork."""
    if program == "callboard":
        from callboard.cli.main import COMMANDS  # noqa: PLC0415 - the tests' side needs none of it

        for command in COMMANDS.values():
            import_module(f"callboard.cli.{command.module}")
    else:
        sys.path[:0] = [str(Path(__file__).parents[1] / folder) for folder in ("faults", "integration/executors", "")]
    main, *_ = [import_module(name) for name in PROGRAMS[program]]
    if program == "loadedtests":
        main.collect(args)
    _serve(address)
    if program == "callboard":
        sys.path[0] = str(Path.cwd())
    return main.main()


if __name__ == "__main__":
    end_process(_main(*sys.argv[1:]) or 0)
