"""The node's end of a process that was executed to become a child."""

from __future__ import annotations

import os
import sys
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.backends.executors.link import ChildLink
from callboard.backends.executors.rawoutput import ThreadedOutput
from callboard.backends.executors.shared import MEMORY_BYTES, Barrier, ChildFiles, SharedState, let_go
from callboard.backends.executors.wire import FrameReader, frame
from callboard.backends.jobsecrets import hide
from callboard.backends.system import new_memory
from callboard.backends.system.common import socket_pair

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.executors.childbase import ChildSettings
    from callboard.backends.executors.hosting import Hosting
    from callboard.backends.executors.poolcontext import ChildOwner
    from callboard.backends.system.families import Families
    from callboard.core.ports import Clock

    Tell = Callable[[str, list[str], int], None]

_CHILD: Final = "callboard.backends.executors.spawnchild"


class Born:
    """A process that imports the app, or has done so; it becomes a child once it is told which.

    Attributes:
        why: the reason why it will never have imported the app, once that is known.
        tell: gets the stream, the lines that were written to it, and how many were dropped; from any thread.
    """

    def __init__(self, host: Hosting, families: Families, tell: Tell) -> None:
        """Start it. Raises OSError or RuntimeError, and leaves nothing."""
        self.imported = False
        self.why = ""
        self.since_s = host.clock.boot_s()
        self.link: SpawnedLink | None = None
        self.owner: ChildOwner | None = None
        self.settings: ChildSettings | None = None
        self.tell = tell
        self.reader = FrameReader()
        self._families = families
        environment = {**os.environ, **host.options.variables}
        hide(environment, host.options.secrets)
        with ExitStack() as ours, ExitStack() as its:
            sock, its_sock = socket_pair()
            ours.enter_context(sock)
            its.enter_context(its_sock)
            place: int | str = new_memory(MEMORY_BYTES)
            its.callback(let_go, place)
            self.files = ChildFiles(sock, ours.enter_context(closing(SharedState(place))), -1, -1)
            self.family = families.start(_CHILD, environment, its_sock, place)
            self.process = self.family.process
            self.outputs: list[ThreadedOutput] = []
            ours.callback(self.abort)
            self._read_output(host)
            ours.pop_all()
        sock.settimeout(0)
        path = [folder for folder in sys.path if folder]
        self.send(frame(0, list(host.app), path, dict(host.options.secrets), list(self.family.handed)))

    def _read_output(self, host: Hosting) -> None:
        for name, pipe in (("stdout", self.process.stdout), ("stderr", self.process.stderr)):
            if pipe is not None:
                self.outputs.append(ThreadedOutput(os.dup(pipe.fileno()), host.pump, host.clock,
                                                   host.options.output_lines_per_s, host.options.output_line_max,
                                                   partial(self._told, name)))
                pipe.close()
                self.outputs[-1].start()

    def _told(self, stream: str, lines: list[str], dropped: int) -> None:
        self.tell(stream, lines, dropped)

    def send(self, data: bytes) -> None:
        """To its standard input, whose end is the node's."""
        if self.process.stdin is not None:
            with suppress(OSError, ValueError):  # it has died, which is told
                self.process.stdin.write(data)
                self.process.stdin.flush()

    def abort(self) -> None:
        """End one that nobody waits for yet."""
        self.family.kill()
        self.process.wait()
        self.family.bury()
        self.close()

    def close(self) -> None:
        """It has ended, and is buried."""
        self._families.forget(self.family)
        for pipe in (self.process.stdin, self.process.stdout, self.process.stderr):
            if pipe is not None:
                with suppress(OSError):  # what it did not read is still in our buffer
                    pipe.close()
        if self.link is None:
            for output in self.outputs:
                output.close()
            self.files.sock.close()
            self.files.memory.close()


class SpawnedLink(ChildLink):
    """Its output is read from its birth on."""

    def __init__(self, ident: int, slots: int, host: Hosting, barrier: Barrier, born: Born) -> None:
        """Take over what connects the process."""
        super().__init__(ident, slots, host.pump, barrier, born.files)
        self.born = born
        self._pipes = {}
        self._early: list[bytes] | None = []

    def write(self, data: bytes) -> None:
        """See ChildLink. What is written while it imports the app waits behind its settings."""
        if self._early is None:
            super().write(data)
        else:
            self._early.append(data)

    def begin(self, settings: ChildSettings) -> None:
        """It has imported the app: tell it what it is. In the pump's thread, as all writes before it is ready."""
        early, self._early = self._early or [], None
        for data in (frame(0, self.ident, list(settings)), *early):
            self.write(data)

    def read_output(self, clock: Clock, lines_per_s: int, line_max: int, tell: Tell) -> None:
        """See ChildLink."""
        del clock, lines_per_s, line_max
        self.born.tell = tell
        self.outputs = [*self.born.outputs]
