"""Leaders' operations, read from the files that leaderplants writes: their invariants, and a way to pause one."""

import bisect
import functools
import itertools
from typing import NamedTuple

from faulthistory import hold
from kit import eventually

STALE = "StaleEpoch"
WAIT_S = 30.0


class Operation(NamedTuple):
    """One call of a leader's to the store, as its own process saw it."""

    label: str
    name: str
    epoch: int
    sent_s: float
    answered_s: float
    outcome: str
    jobs: int

    @property
    def accepted(self):
        """Return whether the store accepted the operation."""
        return self.outcome == "ok"


class Reader:
    """The files of one folder, each line read once: tests poll a hundred times a second, beside what they measure."""

    def __init__(self, folder) -> None:
        self._folder = folder
        self._read = {}
        self._operations = []

    def operations(self):
        """Those of all nodes so far, as they were answered."""
        for path in self._folder.glob("acts-*.txt"):
            label = path.name.removeprefix("acts-").removesuffix(".txt")
            with path.open("rb") as file:
                file.seek(self._read.get(path, 0))
                whole = file.read().rpartition(b"\n")
            self._read[path] = self._read.get(path, 0) + len(whole[0]) + len(whole[1])
            for line in whole[0].decode().splitlines():
                name, epoch, sent_s, answered_s, outcome, jobs = line.split()
                self._operations.append(
                    Operation(label, name, int(epoch), float(sent_s), float(answered_s), outcome, int(jobs))
                )
        self._operations.sort(key=lambda operation: operation.answered_s)
        return list(self._operations)


_reader = functools.cache(Reader)


def read_operations(folder):
    """Return the leaders' operations so far, with their answers."""
    return _reader(folder).operations()


def check_one_leader(operations):
    """G4: no two nodes act in one epoch; once a newer epoch's act was answered, none of an older is accepted."""
    accepted = [action for action in operations if action.accepted]
    by_epoch = {}
    for operation in accepted:
        first = by_epoch.setdefault(operation.epoch, operation.label)
        hold(
            first == operation.label, "G4", f"two nodes acted in epoch {operation.epoch}: {first} and {operation.label}"
        )
    answered = [action.answered_s for action in accepted]
    newest = list(itertools.accumulate((action.epoch for action in accepted), max))
    for operation in accepted:
        before = bisect.bisect_left(answered, operation.sent_s)
        hold(
            not before or newest[before - 1] <= operation.epoch,
            "G4",
            f"epoch {newest[max(0, before - 1)]} was acting when an act of an older one was accepted: {operation}",
        )


def refused(operations):
    """Return the operations that the store refused to an old leader."""
    return [operation for operation in operations if operation.outcome == STALE]


def first_assign(operations, after_s, epoch=0):
    """The first act after that instant, of that epoch or a later one, that gave jobs to nodes; or None."""
    return next(
        (
            operation
            for operation in operations
            if operation.accepted and operation.jobs and operation.sent_s > after_s and operation.epoch >= epoch
        ),
        None,
    )


def first_term(operations, epoch):
    """The first term that began behind an epoch; or None."""
    return next(
        (
            operation
            for operation in operations
            if operation.accepted and operation.name == "begin_term" and operation.epoch > epoch
        ),
        None,
    )


def caught_assigning(nodes):
    """Return the leader and its epoch, once one of its assigns is held up; None if that term is over."""
    leader, epoch = nodes.leader_and_epoch()
    file, held = nodes.folder / f"hold-{leader.label}", nodes.folder / f"held-{leader.label}"
    held.unlink(missing_ok=True)
    file.touch()
    eventually(lambda: held.exists() or nodes.file.leader_pid() != leader.pid, WAIT_S, "an assign is under way")
    if held.exists() and nodes.leader_and_epoch() == (leader, epoch):
        return leader, epoch
    file.unlink()
    return None
