"""Killing of a node's worker process trees. Run as a program, it does so when the node exits for any reason.

It is run by its path, and imports nothing of callboard. Each line of its standard input has a worker process's pid
and mark, or only the pid once that worker process is cleaned up. The input ends when the node exits.
"""

from __future__ import annotations

import os
import signal
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Final

assert sys.platform != "win32"  # noqa: S101 - for type checkers

if TYPE_CHECKING:
    from collections.abc import Collection

MARK: Final = "CALLBOARD_CHILD"
"""An environment variable set for each worker process. `ps` shows it for everything that it forks or executes."""
_PS: Final = ("/bin/ps", "-AEww" if sys.platform == "darwin" else "axeww", "-o", "pid=,command=")
_PS_S: Final = 5.0
_SCANS_MAX: Final = 20


def kill_group(pid: int) -> None:
    """Kill any members of the process group that this pid led."""
    with suppress(OSError):
        os.killpg(pid, signal.SIGKILL)


def kill_marked(marks: Collection[str]) -> list[str]:
    """Kill marked processes repeatedly, as they may start others. Return warnings about survivors."""
    import subprocess  # noqa: PLC0415 - the guard waits without it

    signs, tried = [f"{MARK}={mark}".encode() for mark in marks], set[int]()
    left: list[str] = []
    for _ in range(_SCANS_MAX):
        try:
            shown = subprocess.run(  # noqa: S603 - ours
                _PS,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                check=False,
                timeout=_PS_S,
            ).stdout
        except (OSError, subprocess.TimeoutExpired) as error:
            return [*left, f"programs that jobs have started may still run: {error}"]
        marked = [line.split(None, 1)[0] for line in shown.splitlines() if any(sign in line for sign in signs)]
        found = {int(pid) for pid in marked if pid.isdigit()} - tried
        if not found:
            break
        tried |= found
        for pid in found:
            try:
                os.kill(pid, signal.SIGKILL)
            except ProcessLookupError:
                continue
            except PermissionError:
                left.append(f"process {pid} outlives its job: it is another user's")
    return left


def main() -> None:
    """Wait for the node to exit, and then kill its worker processes with their descendants."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):  # sent to all processes, they begin the node's stop
        signal.signal(number, signal.SIG_IGN)
    marks: dict[int, str] = {}
    for line in sys.stdin:
        pid, _, mark = line.strip().partition(" ")
        if mark:
            marks[int(pid)] = mark
        else:
            marks.pop(int(pid), None)
    for group in marks:
        kill_group(group)
    for left in kill_marked(marks.values()) if marks else ():
        sys.stderr.write(f"callboard: {left}\n")


if __name__ == "__main__":
    main()
