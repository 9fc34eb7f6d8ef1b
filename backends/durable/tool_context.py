"""The changes that an agent's tools make to its context (`deps`), which a replay makes in their place.

Tools that overlap form a batch. Each records all changes since its batch began, since nothing tells whose they are, and
a sequence number, so that the last value wins in whatever order a replay gets the results.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from callboard.backends.durable.object_changes import ABSENT, NotRestorable, Snapshot, changed_paths, restore
from callboard.backends.locks import new_lock
from callboard.core.registry import registry

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence

    from callboard.backends.durable.object_changes import KeyPath
    from callboard.core.context import JobContext


class ContextTracker:
    """One context within one run of a job. Thread-safe."""

    def __init__(self, context: object, package: str) -> None:
        """Keep the context. `package` is the job's."""
        self._context, self._packages = context, [package]
        self._lock = new_lock()
        self._tools = self._sequence = 0
        self._base = ABSENT
        self._changed: dict[KeyPath, None] = {}
        self._restored: dict[KeyPath, int] = {}

    @contextmanager
    def tool_call(self) -> Generator[None]:
        """Enclose a tool's step, whether it runs or is replayed."""
        with self._lock:
            if not self._tools:
                self._base, self._changed = Snapshot(self._context, self._packages).root, {}
            self._tools += 1
        try:
            yield
        finally:
            with self._lock:
                self._tools -= 1

    def changes(self) -> list[dict[str, Any]]:
        """Return the changes of the batch so far, as JSON."""
        with self._lock:
            base, now = self._base, Snapshot(self._context, self._packages).root
            self._changed |= dict.fromkeys(changed_paths(base, now))  # a later tool may have undone the earlier ones
            self._sequence += 1
            return [
                {
                    "sequence": self._sequence,
                    "path": path,
                    "before": base.at(path).digest,
                    "after": now.at(path).data,
                    "in_place": base.at(path).value is now.at(path).value and hasattr(now.at(path).value, "clear"),
                }
                for path in self._changed
                if not any(outer in self._changed for outer in _above(path))
            ]

    def restore(self, changes: Sequence[dict[str, Any]]) -> list[str]:
        """Make stored changes, and describe those that can't be made."""
        problems: list[str] = []
        with self._lock:
            for change in changes:
                path = tuple(change["path"])
                self._sequence = max(self._sequence, change["sequence"])
                try:
                    self._restore(path, change)
                except NotRestorable as error:
                    if not any(self._base.at(outer).is_service for outer in _above(path)):
                        problems.append(f"{'.'.join(map(str, path))[:100]!r} ({error})")
        return problems

    def _restore(self, path: KeyPath, change: dict[str, Any]) -> None:
        last = max(self._restored.get(one, 0) for one in (*_above(path), path))
        if last > change["sequence"]:
            return
        if not last and (found := self._base.at(path)).digest != change["before"]:
            if found.data == change["after"]:
                return
            # The object may outlive the job, and then has newer values.
            raise NotRestorable("it began with another value than in the first run")
        if path and self._base.at(path[:-1]).parts is None and not self._restored.keys() & _above(path):
            raise NotRestorable("what held it is gone")
        restore(self._context, path, change["after"], in_place=change["in_place"])
        self._restored[path] = change["sequence"]


def _above(path: KeyPath) -> list[KeyPath]:
    return [path[:length] for length in range(len(path))]


def tracker_of(job: JobContext, context: object, trackers: dict[int, ContextTracker]) -> ContextTracker:
    """Return the tracker that all agents with this context share in the job's run, which has `trackers`."""
    module = getattr(getattr(registry.find(job.name), "target", None), "__module__", "")
    return trackers.setdefault(id(context), ContextTracker(context, module.partition(".")[0]))
