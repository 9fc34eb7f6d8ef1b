"""The backlogs under keys and serial keys, and the order in which they take turns at free slots.

The first jobs of a key become ready at once. Those that they leave in its wait list are a backlog. Ranked by their due
times, they would keep every slot from later jobs, so they share the slots by the rule of `free_slots.py`.
"""

from __future__ import annotations

from typing import NamedTuple


class Turn(NamedTuple):
    """A wait list's place among those that wait for a slot.

    Attributes:
        since_ms: Since when its first job has lacked nothing else.
        is_first: That job is not part of a backlog, and has only given up its key.
    """

    since_ms: int
    is_first: bool = False


class Backlogs:
    """One leader's record of the wait lists that are backlogs. A new leader begins their turns anew."""

    def __init__(self) -> None:
        self._lists: set[str] = set()
        self.lacked_slots: set[str] = set()
        """The lists that have waited for a slot. Until they are empty, their jobs are admitted only for free ones."""
        self.turns: dict[str, Turn] = {}
        """By list, for those that have had no slot since they lacked one."""
        self.admitted: dict[str, Turn] = {}
        """The turns that admitted jobs have used, by job. One that is withdrawn gets its turn back."""

    def __contains__(self, wait_list: str) -> bool:
        """Return whether a wait list is a backlog."""
        return wait_list in self._lists

    def add(self, wait_list: str) -> None:
        """Count a list's jobs as a backlog."""
        self._lists.add(wait_list)

    def await_slot(self, wait_list: str, turn: Turn) -> Turn:
        """Record that a list lacks a slot, and return its turn: this one, or an earlier one that it has not used."""
        self._lists.add(wait_list)
        self.lacked_slots.add(wait_list)
        if wait_list not in self.turns or turn.since_ms < self.turns[wait_list].since_ms:
            self.turns[wait_list] = turn
        return self.turns[wait_list]

    def use_turn(self, wait_list: str, job_id: str, now_ms: int) -> Turn:
        """Give a list's turn to the job that is admitted from it, and return that turn."""
        self.admitted[job_id] = self.turns.pop(wait_list, Turn(now_ms))
        return self.admitted[job_id]

    def drop(self, wait_list: str) -> None:
        """Forget a list that is empty."""
        self._lists.discard(wait_list)
        self.lacked_slots.discard(wait_list)
        self.turns.pop(wait_list, None)
