"""The admin command that pauses or resumes the jobs of one name, in all queues; see `core/leader/holds.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.cluster.outdated import is_of_last_release
from callboard.core.commands.recalls import PAUSES_S, recall_held
from callboard.core.errors import Conflict
from callboard.core.leader.circuit_breaker import closed
from callboard.core.leader.stored_holds import NAMES_MAX, read_holds, update_holds
from callboard.core.text.printable import first_names

if TYPE_CHECKING:
    from callboard.core.commands.recalls import Sleep
    from callboard.core.leader.holds import Holds
    from callboard.core.ports import JobStore

_BEATS: Final = 3
"""Heartbeats after which a node obeys a change: one was under way, the next reads it, and the last follows that."""


def pause_name(store: JobStore, name: str, sleep: Sleep | None) -> str:
    """Pause the jobs of a name, and return a warning if some may still start. Without `sleep`, no node is awaited.

    Raises:
        Conflict: A node of version 1 is live, or too many names are paused.
    """
    if old := [view.info.node for view in store.sessions() if is_of_last_release(view)]:
        raise Conflict(
            f"jobs can't be paused by name while nodes of version 1 run ({first_names(old, 3)}): "
            "upgrade or stop them, or pause the queue"
        )

    def update(holds: Holds, now_ms: int) -> Holds:
        if name not in holds.paused and len(holds.paused) >= NAMES_MAX:
            raise Conflict(f"{NAMES_MAX} names are paused, which is the limit: resume some, or pause a queue")
        return holds._replace(paused={name: now_ms, **holds.paused})

    update_holds(store, update)
    late = [] if sleep is None else _await_nodes(store, sleep)
    holds = read_holds(store)
    warning = recall_held(store, lambda job: holds.covers(name, job.name), sleep).warning
    if late:
        return (
            f"jobs may still start on {first_names(late, 3)}: no confirmation came from there, as from a node that is "
            "slow or down; check `callboard status`, and repeat the command"
        )
    return warning


def resume_name(store: JobStore, name: str) -> str:
    """End a name's pause and release its held retries. Return a warning if its jobs stay paused under another name."""

    def update(holds: Holds, now_ms: int) -> Holds:
        paused = {given: since_ms for given, since_ms in holds.paused.items() if not holds.covers(name, given)}
        return closed(holds, [one for one in holds.breakers if holds.covers(name, one)], now_ms)._replace(paused=paused)

    update_holds(store, update)
    wider = read_holds(store).pause_of(name)
    return "" if wider is None else f"all versions of {wider} stay paused: `callboard resume --name {wider}`"


def _await_nodes(store: JobStore, sleep: Sleep) -> list[str]:
    """Wait until each live node has heard of the holds, and return the names of those that have not."""
    late = before = {view.session: view for view in store.sessions()}
    for pause_s in PAUSES_S:
        if not late:
            break
        store.notify("nodes")
        sleep(pause_s)
        late = {
            view.session: view
            for view in store.sessions()
            if view.session in before and view.counter < before[view.session].counter + _BEATS
        }
    return sorted(view.info.node for view in late.values())
