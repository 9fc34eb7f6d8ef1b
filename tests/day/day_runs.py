"""The runs of a day, made from its plan and from what its jobs wrote down."""

from collections import defaultdict
from dataclasses import dataclass
from typing import NamedTuple

from day_plan import NEVER, UNDEPLOYED, Job

RECOVERY_S = 12.0
"""At most, from a node's death until its jobs are free: the default session TTL of 10 s, and time to notice its end."""
ASSIGNED_TO_DEAD_S = 5.0
"""For so long a dead node may still be assigned jobs, which then wait with its others (promise G7)."""
_RESULT_UNSAVED_S = 1.0
"""A job that ended so shortly before its node died may run again."""
_RESTART_S = 0.5
"""A lost job restarts up to so much later than the others of its node, since its start is stored first."""
_INSTANT_S = 1e-6


class Note(NamedTuple):
    """A job's "start" or "end". `part` says which of its durations it sleeps for."""

    what: str
    number: int
    part: int
    at_s: float
    node: str


@dataclass(eq=False)
class Run:
    """One part of a job on one node. One that never started, or never ended, has NEVER there.

    Attributes:
        due_s: when it was certainly due. Its wait counts from then.
        earliest_s: before this it was certainly not due.
        excused_until_s: a dead node may have held it until then.
        repeats: whether this part had started before: "" if not, "lost" if on a node that died, else "twice".
    """

    job: Job
    part: int
    due_s: float
    earliest_s: float = 0.0
    start_s: float = NEVER
    end_s: float = NEVER
    node: str = ""
    excused_until_s: float = 0.0
    repeats: str = ""

    @property
    def wait_s(self):
        return self.start_s - self.due_s

    @property
    def is_last_part(self):
        return self.part == len(self.job.durations_s) - 1


def runs_of(plan, notes):
    """Return a run for each start, and one for each part that became due and did not start."""
    killed_s = {node.name: node.killed_s for node in plan.nodes}
    noted = defaultdict(list)
    for note in sorted(notes, key=lambda note: note.at_s):
        noted[note.number, note.part, note.what].append(note)
    runs = []
    for job in plan.jobs:
        for part in range(len(job.durations_s)):
            earliest_s, due_s = _due_between(job, part, noted)
            starts, ends = noted[job.number, part, "start"], noted[job.number, part, "end"]
            if job.name != UNDEPLOYED and (starts or due_s < NEVER):
                runs += _runs_of_part(Run(job, part, due_s, earliest_s), starts, ends, killed_s)
    for run in runs:
        run.due_s = min(run.due_s, run.start_s)  # it may start before its push has returned
    for died_s in set(killed_s.values()) - {NEVER}:
        _excuse_waits(runs, died_s)
    return runs


def _excuse_waits(runs, died_s):
    """Excuse the runs that a dead node may have held, until its session ended: a lost job's start proves that end."""
    restarts_s = [run.start_s for run in runs if run.repeats == "lost" and run.start_s > died_s]
    recovered_s = min([died_s + RECOVERY_S, *restarts_s])
    assigned_until_s = min(died_s + ASSIGNED_TO_DEAD_S, recovered_s)
    for run in runs:
        if run.due_s <= assigned_until_s <= run.start_s + _RESTART_S:
            run.excused_until_s = max(run.excused_until_s, recovered_s)


def _due_between(job, part, noted):
    """Return the earliest and the latest time at which a part became due."""
    if not part and not job.parent:
        return job.sent_s + job.delay_s, job.pushed_s + job.delay_s
    awaited = (job.children or [job]) if part else [job.parent]
    ends = [noted[one.number, 0, "end"] for one in awaited]
    due_s = max(notes[0].at_s if notes else NEVER for notes in ends) + job.gap_s
    return due_s, due_s


def _runs_of_part(run, starts, ends, killed_s):
    """Fill in the first run, and add one for each further start, and for a loss that no start followed."""
    runs, unpaired = [], list(ends)
    is_owed = True
    for start in starts:
        end = next((one for one in unpaired if one.node == start.node), None)
        if end:
            unpaired.remove(end)
        died_s = killed_s[start.node]
        run.start_s, run.node = start.at_s, start.node
        run.end_s = max(min(end.at_s if end else NEVER, died_s), start.at_s + _INSTANT_S)
        runs.append(run)
        is_owed = not end and died_s < NEVER
        if died_s < NEVER and run.end_s > died_s - _RESULT_UNSAVED_S:
            run = Run(run.job, run.part, died_s, repeats="lost")
        else:
            run = Run(run.job, run.part, NEVER, repeats="twice")
    return [*runs, run] if is_owed else runs
