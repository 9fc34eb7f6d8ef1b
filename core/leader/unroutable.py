"""Unroutable jobs: jobs that their assigned node could not run, and that wait for one that can.

A job whose name the node's app does not define is released, without using an attempt, to a wait list for its queue and
name. There it is a delayed job without a due time, so counts, cancelling, expiry and purging work as usual, and ready
jobs cost nothing extra. The leader assigns it only to sessions that registered the name's digest. Rolling deploys
therefore use up no attempts, and jobs don't bounce between nodes.

A wait list's name may also carry a mark that a session must have registered: the fingerprint of a payload key that the
node lacked (`core/storage/payload_keys.py`), or a signature requirement ("need") that its function did not meet
(`core/definitions/signature_compat.py`).
"""

from __future__ import annotations

from functools import lru_cache
from hashlib import sha256
from itertools import combinations
from typing import TYPE_CHECKING, Final, Literal

from callboard.core.body import read_body
from callboard.core.definitions.argument_fit import just_these
from callboard.core.definitions.signature_compat import AS, FIELD, POSITIONAL, is_need, mark, of_job
from callboard.core.errors import QueueError
from callboard.core.leader.waterfill import fill
from callboard.core.records import LeaderWait, Plan, RerouteAssignment
from callboard.core.storage.payload_keys import UNSEALED, is_mark
from callboard.core.storage.wait_lists import UNROUTABLE

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator

    from callboard.core.body import Body
    from callboard.core.records import JobRecord, SessionId, SessionView, UnroutableGroup, UnroutableJobs

KNOWN_MAX: Final = 4_000
"""Maximum job names that a session registers. Unroutable jobs of further names wait for a node with fewer."""
GROUPS_MAX: Final = 100
"""Maximum groups of unroutable jobs per read."""
GROUP_COUNT_MAX: Final = 1_000
"""Cap on the count of a group's jobs."""
Missing = Literal["unknown_job", "unfit", "no_key", "not_sealed"]
"""The reason why no node takes a group: undefined job, unfit arguments, missing key, or encryption required."""
_DIGEST_BYTES: Final = 5
DIGEST_CHARS: Final = 2 * _DIGEST_BYTES
"""Length of a name's digest."""
_NAMED_MAX: Final = 10
"""Maximum number of arguments for which all subsets are tried."""


def unroutable_list(queue: str, name: str, mark: str = "") -> str:
    """Return the unroutable wait list for a queue, a job name and, optionally, a required mark."""
    return f"{UNROUTABLE}{queue} {digest(name)} {mark}".rstrip()


def is_unroutable(wait_list: str) -> bool:
    """Return whether a wait list holds unroutable jobs."""
    return wait_list.startswith(UNROUTABLE)


@lru_cache(maxsize=4096)
def digest(name: str) -> str:
    """Return the digest under which a session registers a job name."""
    return sha256(name.encode()).digest()[:_DIGEST_BYTES].hex()


def pack_known(names: Iterable[str]) -> str:
    """Encode a node's job names for its session row, as concatenated digests. Marks are kept unchanged."""
    ordered = sorted(names, key=lambda name: (_rank(name), name))
    return "".join(sorted({name if is_mark(name) else digest(name) for name in ordered[:KNOWN_MAX]}))


def _rank(name: str) -> int:
    """Rank keys first, as nothing decrypts without them, and needs last, as only deploys use them."""
    return 2 if is_need(name) else int(not is_mark(name))


@lru_cache(maxsize=256)
def unpack_known(text: str | None) -> frozenset[str]:
    """Decode a session's digests. Missing or malformed text gives an empty set."""
    if not text or len(text) % DIGEST_CHARS or len(text) > KNOWN_MAX * DIGEST_CHARS:
        return frozenset()
    return frozenset(text[at : at + DIGEST_CHARS] for at in range(0, len(text), DIGEST_CHARS))


@lru_cache(maxsize=1024)
def _marks(known: frozenset[str], name: str) -> tuple[str, ...]:
    """Return the registered marks that jobs of this name can wait for."""
    return (*(one for one in known if is_mark(one) and not is_need(one)), *of_job(known, name))


def knows(unroutable: UnroutableJobs, session: SessionId, name: str) -> bool:
    """Return whether the session's node defines jobs of this name."""
    return digest(name) in unroutable.known.get(session, frozenset())


def takes(unroutable: UnroutableJobs, session: SessionId, group: UnroutableGroup) -> bool:
    """Return whether the session's node can run a group: it defines the job, has its key and takes its arguments."""
    queue, name, wait_list, *_ = group
    return knows(unroutable, session, name) and (
        wait_list == unroutable_list(queue, name)
        or any(wait_list == unroutable_list(queue, name, mark) for mark in _marks(unroutable.known[session], name))
    )


def missing(unroutable: UnroutableJobs, serving: Iterable[SessionView], group: UnroutableGroup) -> Missing:
    """Return the reason why none of these sessions takes the group."""
    if group.list_name == unroutable_list(group.queue, group.name) or not any(
        knows(unroutable, view.session, group.name) for view in serving
    ):
        return "unknown_job"
    if group.need:
        return "unfit"
    return "not_sealed" if group.list_name == unroutable_list(group.queue, group.name, UNSEALED) else "no_key"


def reroute(
    unroutable: UnroutableJobs,
    sessions: Iterable[SessionView],
    closed: Collection[SessionId],
    *,
    max_batch: int,
    offered: Collection[str] = (),
) -> tuple[Plan, bool]:
    """Plan the assignment of unroutable jobs to sessions that can run them.

    Args:
        unroutable: The waiting groups, and the names that each session registered.
        sessions: The sessions that may receive jobs.
        closed: Sessions kept free for an isolated job.
        max_batch: The maximum number of jobs to assign.
        offered: Wait lists to try on any session that defines the name, as it may accept what others refused.

    Returns:
        The plan for the store, and whether runnable jobs remain for lack of capacity.
    """
    views = [view for view in sessions if not view.draining and not view.isolating and view.session not in closed]
    taken: dict[tuple[SessionId, str], int] = {}
    reroutes: list[RerouteAssignment] = []
    more = False
    for group in unroutable.groups:
        if group.paused:
            continue
        pools = [
            (view.session, pool)
            for view in views
            if takes(unroutable, view.session, group)
            or (group.list_name in offered and knows(unroutable, view.session, group.name))
            for pool in view.pools
            if any(share.queue == group.queue for share in pool.report.queues)
        ]
        held = [pool.held + taken.get((session, pool.report.name), 0) for session, pool in pools]
        slots = [max(1, pool.report.slots) for _, pool in pools]
        room = [max(0, pool.report.capacity - n) for (_, pool), n in zip(pools, held, strict=True)]
        wanted = min(group.jobs, max_batch)
        levels = [n / rate for n, rate in zip(held, slots, strict=True)]
        counts = fill(wanted, slots, levels, room) if wanted > 0 else [0] * len(pools)
        for (session, pool), count in zip(pools, counts, strict=True):
            if count:
                name = pool.report.name
                taken[session, name] = taken.get((session, name), 0) + count
                reroutes.append(RerouteAssignment(session, name, group.queue, group.list_name, count))
        given = sum(counts)
        max_batch -= given
        more = more or (bool(pools) and given < group.jobs)
    return Plan(reroutes=tuple(reroutes), wait=LeaderWait.KEEP), more


def unknown(unroutable: UnroutableJobs, sessions: Iterable[SessionView]) -> tuple[UnroutableGroup, ...]:
    """Return the groups that no session serving their queue can run."""
    views = tuple(sessions)
    return tuple(
        group
        for group in unroutable.groups
        if not any(takes(unroutable, view.session, group) for view in views if serves(view, group.queue))
    )


def unexplained(unroutable: UnroutableJobs, sessions: Iterable[SessionView]) -> tuple[UnroutableGroup, ...]:
    """Return the `unknown` groups whose name some session defines. Finding their reason requires reading a job."""
    views = tuple(sessions)
    return tuple(
        group
        for group in unknown(unroutable, views)
        if not group.need
        and group.list_name not in {unroutable_list(group.queue, group.name, mark) for mark in ("", UNSEALED)}
        and any(knows(unroutable, view.session, group.name) for view in views)
    )


def serves(view: SessionView, queue: str) -> bool:
    """Return whether any pool of the session serves the queue."""
    return any(share.queue == queue for pool in view.pools for share in pool.report.queues)


# Recovery of an unroutable job's signature requirement. Only its mark is stored, so each candidate is tried.
def awaited(job: JobRecord) -> str:
    """Return the requirement that a job waits for; empty if it waits for something else or can't be read here."""
    try:
        body = read_body(job.body)
    except QueueError:
        return ""
    return next(
        (
            need
            for need in _possible(body)
            if job.list_name == unroutable_list(job.queue, job.name, mark(job.name, need))
        ),
        "",
    )


def _possible(body: Body) -> Iterator[str]:
    """Yield every requirement that these arguments can place on a function."""
    arguments = body.arguments
    yield from (*arguments, *body.inputs)
    yield from (f"{name}{AS}{kind}" for name, kind in body.types.items())
    yield from (
        f"{name}{FIELD}{one}" for name in body.types if isinstance(value := arguments.get(name), dict) for one in value
    )
    names = sorted({*arguments, *body.inputs})
    if len(names) <= _NAMED_MAX:
        yield from (just_these(some) for count in range(len(names) + 1) for some in combinations(names, count))
    args = arguments.get("args")
    kwargs = arguments.get("kwargs")
    if isinstance(args, list) and isinstance(kwargs, dict):  # a wrapped call
        yield from map(str, kwargs)  # pyright: ignore[reportUnknownArgumentType]
        yield from (f"{POSITIONAL}{len(args) + supplied}" for supplied in (0, 1))  # pyright: ignore[reportUnknownArgumentType]
