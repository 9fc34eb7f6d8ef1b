"""What the parts of a pool share: its lock, its jobs, its children, the host that forks them, and who is told."""

from __future__ import annotations

import logging
import threading
from collections import deque
from typing import TYPE_CHECKING, Final, Protocol

from callboard.backends.executors.pooljobs import PoolJobs
from callboard.core.running.runs import ChildNote

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.backends.executors.childbase import ChildSettings
    from callboard.backends.executors.link import ChildLink
    from callboard.backends.executors.options import ExecutorOptions, Kind
    from callboard.backends.executors.pump import Pump
    from callboard.core.ports import Clock, ExecutorEvents
    from callboard.core.records import Token

_log = logging.getLogger("callboard.executors")
_SOON_S: Final = 0.008
"""Between two looks. A child that was filled has work for 10 ms at least: half of AHEAD_MAX_S, or one whole job."""
_OFTEN_S: Final = 0.005
"""Where ends follow each other within this, looks cost less than their frames."""
_SHORT_S: Final = 1.0


class ChildOwner(Protocol):
    """Who is told of a child that it asked for; in the pump's thread."""

    def forked(self, link: ChildLink) -> None:
        """It has a pid now."""
        ...

    def exited(self, link: ChildLink, status: int | None, refusal: str = "") -> None:
        """It is dead, and so is all that it started; or it never lived, for this reason."""
        ...

    def outgrown(self, link: ChildLink) -> None:
        """It has more memory than it may."""
        ...


class ForkingHost(Protocol):
    """What a pool needs of its host."""

    kind: Kind
    options: ExecutorOptions
    clock: Clock
    pump: Pump
    up: bool
    template_pid: int

    @property
    def may_fork(self) -> bool:
        """Return True if one more child may be asked for now."""
        ...

    def wake(self) -> None:
        """A child is wanted: have a template, if the last one rests; in the pump's thread."""
        ...

    def new_link(self, owner: ChildOwner, slots: int) -> ChildLink:
        """Return a link to a child that is still to be forked. Raises OSError."""
        ...

    def fork(self, link: ChildLink, settings: ChildSettings) -> None:
        """Have the child forked; in the pump's thread."""
        ...

    def kill(self, link: ChildLink) -> None:
        """Have the child killed with all that it started; in the pump's thread."""
        ...

    def signal(self, link: ChildLink, number: int) -> None:
        """Have a signal sent to the child alone; in the pump's thread."""
        ...

    def announce(self) -> None:
        """Tell what nobody could be told of yet; in the pump's thread."""
        ...

    def show_stopping(self) -> None:
        """Let all jobs see that the node is stopping."""
        ...

    def forget(self, pool: object) -> None:
        """A pool has stopped."""
        ...


class PoolContext:
    """All of it is guarded by `lock`.

    Attributes:
        links: all children that have not been dealt with after their death.
        lease_ns: no job starts after this instant of CLOCK_BOOTTIME.
    """

    def __init__(self, host: ForkingHost, look: Callable[[Sequence[ChildLink]], None]) -> None:
        """`look` sees to children that something was given to; it is called in the pump's thread."""
        self.host = host
        self.lock = threading.Condition()
        self.jobs = PoolJobs(host.options.timeout_s)
        self.links: list[ChildLink] = []
        self.lease_ns = 0
        self.events: ExecutorEvents | None = None
        self._look = look
        self._looks: list[ChildLink] = []
        self._notes: deque[ChildNote] = deque()  # threads that read output add to it without the lock
        self._delivering = False

    # With the lock held, from any thread ------------------------------------------------------------------------------

    def place(self) -> None:
        """Give what waits to children that take it."""
        for link, timeout_s in self.jobs.place(self.links):
            self.given(link, timeout_s)
        if self.jobs.poised:
            self.host.pump.call(self.deliver)

    def given(self, link: ChildLink, timeout_s: float) -> None:
        """Look after a child that was given jobs, the shortest limit being timeout_s.

        A lone job tells of its own end, so the pump's thread is not woken for it; the tick sees to its time limit.
        """
        link.shortest_s = min(link.shortest_s, timeout_s)
        if link.held > 1 or timeout_s < _SHORT_S:
            self.attend(link)

    def attend(self, link: ChildLink) -> None:
        """Something began in this child, or will: look soon, unless it tells of all, and its limits are seen to."""
        limit = link.limit
        covered = limit is not None and limit.call is not None and (
            limit.due_s <= self.host.clock.boot_s() + link.shortest_s)
        if not covered or self.hurries(link) or (link.relies and link.held > link.slots):
            self.look_soon(link)

    def hurries(self, link: ChildLink) -> bool:
        """Whether jobs wait in it, and so many end that a look now and then costs less than to be told of each."""
        if link.held <= link.slots:
            return False
        pause_s = self.jobs.expectations.pause_s(len(self.links) * link.slots)
        return pause_s is not None and pause_s < _OFTEN_S

    def look_soon(self, link: ChildLink) -> None:
        """Look within 8 ms, if this child has something to do."""
        if self.hurries(link):
            link.rely(on_looks=True)
        if link.held and not link.look_soon:
            link.look_soon = True
            if self.host.pump.here:
                self._plan_look(link)
            else:
                self.host.pump.call(lambda: self._plan_look(link))

    def _plan_look(self, link: ChildLink) -> None:
        """One look for all children."""
        if not self._looks:
            self.host.pump.later(self.host.clock.boot_s() + _SOON_S, self._planned_look)
        self._looks.append(link)

    def _planned_look(self) -> None:
        """The next look is planned first: what ends during this one is left to that."""
        links, self._looks = self._looks, []
        with self.lock:
            for link in links:
                link.look_soon = False
                if link.dead:
                    continue
                if self.hurries(link):
                    self.look_soon(link)
                elif link.held:  # else it may get more at any time, and then a look is planned
                    link.rely(on_looks=False)
        self._look(links)

    def note(
        self, event: str, link: ChildLink | None, token: Token | None = None, **fields: str | float | None,
    ) -> None:
        """Keep something to be told."""
        self.keep_note(ChildNote(event, link.pid if link else self.host.template_pid, token, dict(fields)))

    def keep_note(self, note: ChildNote) -> None:
        """Keep what a child says to be told."""
        self._notes.append(note)

    @property
    def only_completed(self) -> bool:
        """Return True if there is nothing to tell but of jobs that completed without a result."""
        return not (self.jobs.others or self.jobs.poised or self._notes)

    @property
    def all_told(self) -> bool:
        """Return True if each end was told."""
        return not (self.jobs.completed or self.jobs.others or self._delivering)

    # Without the lock -------------------------------------------------------------------------------------------------

    def deliver(self) -> None:
        """Tell what has gathered; without the lock, as who is told may call back."""
        with self.lock:
            completed, self.jobs.completed = self.jobs.completed, []
            others, self.jobs.others = self.jobs.others, []
            notes = [self._notes.popleft() for _ in range(len(self._notes))] if self._notes else []
            poised, self.jobs.poised = self.jobs.poised, []
            self._delivering = True
        try:
            if self.events is not None and notes:  # first: what a job said comes before its end
                self.events.on_notes(notes)
            if self.events is not None and (completed or others):
                self.events.on_ends(completed, others)
            if self.events is not None and poised:
                self.events.on_poised(poised)
        except Exception:  # noqa: BLE001 - the actor may have crashed: that must not end the thread of all pools
            _log.exception("who was told of %d ends failed", len(completed) + len(others))
        finally:
            with self.lock:
                self._delivering = False
                self.lock.notify_all()
