"""What the leader hears of workflows, and what it has the store do for them."""

from enum import Enum
from typing import Any, NamedTuple

from callboard.core.records.jobs import JobState


class News(NamedTuple):
    """Something that the store wrote for the leader, in the act that did it.

    Attributes:
        n: grows; what happened to one job has growing numbers.
        job_id: a workflow's, or one of its jobs'.
        state: what the job became. RUNNING: it adds steps; of a workflow: a step is to be done once more.
        data: what it returned, the steps that it adds, or that step's name.
    """

    n: int
    job_id: str
    state: JobState
    data: bytes | None = None


class FlowRow(NamedTuple):
    """A workflow as the leader last wrote it.

    Attributes:
        version: another one after each change; 0: none was written yet.
        plan: see `core/workflows/flowplan.py`.
        body: of the workflow's own job, for the first plan; None where that job is gone.
    """

    flow: str
    version: int
    plan: bytes
    body: bytes | None


class FlowNews(NamedTuple):
    """News, oldest first, and each workflow that they are about or that is to be looked at.

    Attributes:
        more: there are more news than these.
        looks: workflows whose jobs are to be compared with their plan.
        calls: notes that say where somebody may have to be woken, with the store's time `now_ms`.
        saga_ms: when the next saga is to be checked; None: there is none.
    """

    news: tuple[News, ...]
    flows: tuple[FlowRow, ...]
    more: bool
    looks: frozenset[str] = frozenset()
    calls: tuple[Any, ...] = ()
    now_ms: int = 0
    saga_ms: int | None = None


class FlowEnd(Enum):
    """What becomes of the workflow's own job."""

    CONCLUDE = "conclude"
    GIVE_UP = "give up"
    REOPEN = "reopen"
    RESUME = "resume"


class FlowMove(NamedTuple):
    """What is to happen to one workflow: all of it in one act, or nothing.

    Attributes:
        version: of the row that this was decided by; with another one nothing is done.
        plan: from now on; None: the workflow is over and gone, and so are its plan and what its jobs returned.
        look_s: seconds until it is to be looked at, whatever the news.
        heard: numbers of the news that are dealt with.
        keep: those of them whose results later steps may ask for, each with its job.
        found: jobs of which no news told that they completed: their results are in their rows.
        rests: it rests on a failure, or on a look: nothing is done if there are news of this workflow that were not
            heard.
        begin: jobs that wait no more, and after how many seconds they may start.
        retry: failed jobs that begin anew.
        cancel: jobs to be cancelled.
        stop: of these, ask those to stop that run; else they are left alone.
        end: what becomes of the workflow's own job.
        error: for GIVE_UP: msgpack of an ErrorRecord.
        anew: jobs that are over and wait for their turn once more, without what they did and returned.
        asks: jobs of which the leader has to know first whether they can.
    """

    flow: str
    version: int
    plan: bytes | None
    look_s: float
    heard: tuple[int, ...] = ()
    keep: tuple[tuple[int, str], ...] = ()
    found: tuple[str, ...] = ()
    rests: bool = False
    begin: tuple[tuple[str, float], ...] = ()
    retry: tuple[str, ...] = ()
    cancel: tuple[str, ...] = ()
    stop: bool = False
    end: FlowEnd | None = None
    error: bytes | None = None
    anew: tuple[str, ...] = ()
    asks: tuple[str, ...] = ()


class FlowReceipt(NamedTuple):
    """What an advance did.

    Attributes:
        moved: workflows whose moves were carried out.
        ready: jobs that may be given away by now.
    """

    moved: int
    ready: int
