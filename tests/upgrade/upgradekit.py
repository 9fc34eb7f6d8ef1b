"""Today's commands and nodes on the store that the environment names."""

from __future__ import annotations

import io
import json
import os
from contextlib import closing, contextmanager, redirect_stderr, redirect_stdout, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from clikit import NodeProcess
from kit import eventually

from callboard.cli.main import run

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from callboard import Queue

WAIT_S = 60.0


def run_command(line: str) -> Any:
    """Run a command that must succeed, and return its output."""
    with redirect_stdout(io.StringIO()) as out, redirect_stderr(io.StringIO()) as err:
        code = run([*line.split(), "--json"])
    assert code == 0, (line, err.getvalue())
    return json.loads(out.getvalue())


@contextmanager
def leading(name: str, *pools: str, flags: tuple[str, ...] = ()) -> Iterator[NodeProcess]:
    """A node that has begun its term without anybody's help, and in the end has had nothing to complain of."""
    flags = (*flags, "--app", "fill_more", "--node-id", name, *(f"--queue={pool}" for pool in pools))
    with closing(NodeProcess(Path.cwd(), flags, dict(os.environ))) as node:
        node.wait_event("dispatcher.term_begun")
        yield node
        assert node.stop() == 0
    assert [
        event for event in node.events if event["level"] in {"error", "critical"} or "unreadable" in event["event"]
    ] == []


@contextmanager
def working(queue: Queue, *pools: str) -> Iterator[None]:
    """A node that never leads, once all its slots are ready."""

    def is_ready() -> bool:
        reports = [pool.report for view in queue.store.sessions() if view.info.node == "worker" for pool in view.pools]
        return len(reports) == len(pools) and all(report.capacity >= report.slots > 0 for report in reports)

    flags = ("--app", "fill_more", "--node-id", "worker", "--role", "worker", *(f"--queue={pool}" for pool in pools))
    with closing(NodeProcess(Path.cwd(), flags, dict(os.environ))) as node:
        eventually(is_ready, WAIT_S, "all slots are ready")
        yield
        assert node.stop() == 0


def becomes(poll: Callable[[], object], expected: object) -> None:
    """Wait until it is so; else fail with the difference."""
    with suppress(AssertionError):
        eventually(lambda: poll() == expected, WAIT_S, "it is as expected")
    found = poll()
    assert found == expected, f"{found!r} instead of {expected!r}"


def reports() -> list[str]:
    """Return the jobs' records in this folder, in order."""
    file = Path("reports.txt")
    return file.read_text().splitlines() if file.exists() else []
