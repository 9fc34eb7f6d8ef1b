"""A node's frequent writes as one statement each: jobs' starts, steps and completions, and its status.

The general path locks and reads rows, decides in Python, and then writes, which takes several round trips. The
functions here recognise the usual shape of a write, for which a statement can decide by itself, and return its
parameters. For any other shape they return nothing. Then, or if the statement refuses, the general path runs.
"""

from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.backends.store.sql.completion import is_completion
from callboard.core.cluster.status_write import StatusWrite
from callboard.core.kv.kinds import STATE, STEP
from callboard.core.kv.values import ABSENT, Change, Put
from callboard.core.records import Outcome
from callboard.core.storage.assignments import ASSIGNMENT_SPAN
from callboard.core.storage.ids import BATCH_SPAN, split_id

from .arrays import Blobs, Ints, Texts, transposed

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.records import Completed, Held

    from .arrays import Array

_rare_fields: Final = attrgetter(*(name for name in Change._fields if name not in {"writes", "expects", "run"}))
"""The fields of a change that `kv.write_steps` would ignore. A field that is added to `Change` counts among them."""


class StepWrite(NamedTuple):
    """One job's row of `kv.write_steps`.

    Attributes:
        version: The version that the page must have.
        other: An entry of which the caller wants to know whether it exists.
    """

    job_id: str
    batch_id: str
    position: int
    epoch: int
    assignment: int
    page: str
    version: int
    data: bytes
    other: str


def step_writes(changes: Sequence[Change]) -> list[StepWrite]:
    """Return the rows if all changes record steps of distinct jobs; else none.

    A step is a pair of changes. The first writes a page of its job's history, and the second only tests an entry.
    """
    if len(changes) % 2:
        return []
    pairs = list(zip(changes[::2], changes[1::2], strict=True))
    rows = [row for write, test in pairs if (row := _step_write(write, test))]
    return rows if len({row.job_id for row in rows}) == len(pairs) else []


def _step_write(write: Change, test: Change) -> StepWrite | None:
    if write.run is None or not _is_one_conditional_write(write) or not _only_tests_absence(test):
        return None
    job_id, token = write.run
    (put,) = write.writes
    (expect,) = write.expects
    if not isinstance(put, Put) or not isinstance(put.data, bytes):
        return None
    writes_own_page = put.kind == STEP and put.list_name == job_id and put.from_now and put.position == 0
    expects_that_page = expect.kind == STEP and expect.id == put.id and not expect.unexpired
    assignment, position = divmod(token.seq, ASSIGNMENT_SPAN)
    batch_id, index = split_id(job_id) or (job_id, 0)
    may_split_range = expect.version == ABSENT and batch_id != job_id  # a job with entries needs a row of its own
    if not (writes_own_page and expects_that_page) or index != position or may_split_range:
        return None
    other = test.expects[0].id
    return StepWrite(job_id, batch_id, position, token.epoch, assignment, put.id, expect.version, put.data, other)


def _is_one_conditional_write(change: Change) -> bool:
    return len(change.writes) == len(change.expects) == 1 and not any(_rare_fields(change))


def _only_tests_absence(change: Change) -> bool:
    if len(change.expects) != 1 or change.writes or change.run or any(_rare_fields(change)):
        return False
    (expect,) = change.expects
    return expect.kind == STEP and expect.version == ABSENT and not expect.unexpired


class SingleRun(NamedTuple):
    """The run of a job that has a batch to itself."""

    batch: int
    job_id: str
    epoch: int
    assignment: int


def single_runs(runs: Iterable[Held]) -> list[SingleRun]:
    """Return the rows if all runs are of distinct single jobs; else none."""
    rows: dict[int, SingleRun] = {}
    for ref, job_id, token in runs:
        batch, index = divmod(ref, BATCH_SPAN)
        assignment, position = divmod(token.seq, ASSIGNMENT_SPAN)
        shares_batch = index or position or split_id(job_id)
        if shares_batch or batch in rows:
            return []
        rows[batch] = SingleRun(batch, job_id, token.epoch, assignment)
    return list(rows.values())


class Completions(NamedTuple):
    """The parameters for completing single jobs.

    Attributes:
        jobs: The arrays of `changes.complete_held`: each `SingleRun`, its result, and whether it saves a state.
        keys: The serial keys whose states are saved, in the order in which all transactions lock them.
        writes: The arrays that `changes.complete_held_with_states` adds: each entry, and the version it must have.
        batches: The jobs' batches.
    """

    jobs: list[Array]
    keys: list[str]
    writes: list[Array]
    batches: list[int]


def completions(outcomes: Sequence[Outcome | Completed]) -> Completions | None:
    """Return the arrays if all are completions of distinct single jobs, and none clears or shares a state."""
    singles = [one for one in outcomes if isinstance(one, Outcome) and is_completion(one)]
    if len(singles) < len(outcomes) or not (runs := single_runs(one.held for one in singles)):
        return None
    saves = sorted(one.state for one in singles if one.state is not None)
    keys = [save.key for save in saves]
    if len(set(keys)) < len(keys) or any(write.data is None for save in saves for write in save.writes):
        return None
    writes = [
        (*write, save.version if (write.kind, write.id) == (STATE, save.key) else None)
        for save in saves
        for write in save.writes
    ]
    jobs = [
        *transposed((Ints, Texts, Ints, Ints), runs),
        Blobs([one.result for one in singles]),
        Ints([int(one.state is not None) for one in singles]),
    ]
    return Completions(
        jobs,
        keys,
        transposed((Texts, Texts, Blobs, Texts, Ints, Ints), writes) if writes else [],
        [run.batch for run in runs],
    )


def status_write(changes: Sequence[Change]) -> StatusWrite | None:
    """Return the `StatusWrite` if the changes are exactly its `as_change`."""
    if len(changes) != 1 or changes[0] != Change(changes[0].writes):
        return None
    match changes[0].writes:
        case [Put("status", boot_id, bytes(data), list_name="", position=0, from_now=True)]:
            return StatusWrite(boot_id, data, 0)
        case [
            Put("status", boot_id, bytes(data), list_name="", position=0, from_now=True),
            Put("member", member, data=None, list_name="", position=ttl_ms, from_now=True),
        ]:
            return StatusWrite(boot_id, data, ttl_ms) if member == boot_id and ttl_ms else None
        case _:
            return None
