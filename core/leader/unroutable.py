"""Shelves: where jobs wait that a node was given and does not know, for one that does.

A job whose name its node's app does not define is handed back, uncharged, and put on the shelf of its queue and name:
a line of delayed jobs that are due at no time. So counters, cancelling, expiry and purging go on as for each delayed
job, and what is ready costs no more than before. The leader gives them to sessions whose nodes know the name (by its
digest, which they registered), and to nobody else: rolling deploys burn no attempts, and nothing goes round in circles.

A job that a node can't open for want of its payload key waits in the same way, on a shelf of its queue, its name and
the key's mark (`core/storage/key_fingerprints.py`): for a session that knows the name and has registered the mark. So
does a job
whose arguments the function of its node does not take, with the mark of what they need
(`core/definitions/signature_compat.py`).
"""

from __future__ import annotations

from functools import lru_cache
from hashlib import sha256
from typing import TYPE_CHECKING, Final, Literal

from callboard.core.definitions.signature_compat import is_need, of_job
from callboard.core.leader.waterfill import fill
from callboard.core.records import Plan, RerouteAssignment
from callboard.core.storage.key_fingerprints import UNSEALED, is_mark
from callboard.core.storage.wait_lists import SHELF

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from callboard.core.records import SessionId, SessionView, UnroutableGroup, UnroutableJobs

KNOWN_MAX: Final = 4_000
"""Names of jobs that one session registers; what it knows beyond them waits on its shelf for a node that knows less."""
SHELVES_MAX: Final = 100
"""Shelves that one look finds."""
SHELF_COUNT_MAX: Final = 1_000
"""Jobs of a shelf are counted up to here."""
Missing = Literal["unknown_job", "unfit", "no_key", "not_sealed"]
"""Why no node takes a shelf's jobs: none defines them, no function takes their arguments, none has their key, or they
are not sealed and must be."""
_DIGEST_BYTES: Final = 5
DIGEST_CHARS: Final = 2 * _DIGEST_BYTES
"""Characters of a name's digest."""


def shelf_line(queue: str, name: str, mark: str = "") -> str:
    """The shelf of this queue and name; with a mark, of those that only its nodes can open or call."""
    return f"{SHELF}{queue} {digest(name)} {mark}".rstrip()


def shelved(line: str) -> bool:
    """Whether the line is a shelf."""
    return line.startswith(SHELF)


@lru_cache(maxsize=4096)
def digest(name: str) -> str:
    """What a session registers of a name that it knows."""
    return sha256(name.encode()).digest()[:_DIGEST_BYTES].hex()


def pack_known(names: Iterable[str]) -> str:
    """The names that a node knows, for its session's row: their digests, one after the other; marks as they are."""
    ordered = sorted(names, key=lambda name: (_rank(name), name))
    return "".join(sorted({name if is_mark(name) else digest(name) for name in ordered[:KNOWN_MAX]}))


def _rank(name: str) -> int:
    """Keys first, for without them nothing is opened; needs last, for only deploys ask for them."""
    return 2 if is_need(name) else int(not is_mark(name))


@lru_cache(maxsize=256)
def unpack_known(text: str | None) -> frozenset[str]:
    """The digests; none where a session registered none, or something that is not ours."""
    if not text or len(text) % DIGEST_CHARS or len(text) > KNOWN_MAX * DIGEST_CHARS:
        return frozenset()
    return frozenset(text[at : at + DIGEST_CHARS] for at in range(0, len(text), DIGEST_CHARS))


@lru_cache(maxsize=1024)
def _marks(known: frozenset[str], name: str) -> tuple[str, ...]:
    """Those that jobs of this name can wait for."""
    return (*(one for one in known if is_mark(one) and not is_need(one)), *of_job(known, name))


def knows(shelves: UnroutableJobs, session: SessionId, name: str) -> bool:
    """Whether the session's node knows jobs of this name."""
    return digest(name) in shelves.known.get(session, frozenset())


def takes(shelves: UnroutableJobs, session: SessionId, shelf: UnroutableGroup) -> bool:
    """Whether the session's node can run what waits on this shelf: it has the job, its key, and takes its arguments."""
    queue, name, line, *_ = shelf
    return knows(shelves, session, name) and (line == shelf_line(queue, name) or any(
        line == shelf_line(queue, name, mark) for mark in _marks(shelves.known[session], name)))


def missing(shelves: UnroutableJobs, serving: Iterable[SessionView], shelf: UnroutableGroup) -> Missing:
    """What is missing where none of these sessions takes what waits on the shelf."""
    if shelf.line == shelf_line(shelf.queue, shelf.name) or not any(
            knows(shelves, view.session, shelf.name) for view in serving):
        return "unknown_job"
    if shelf.need:
        return "unfit"
    return "not_sealed" if shelf.line == shelf_line(shelf.queue, shelf.name, UNSEALED) else "no_key"


def unshelve(
    shelves: UnroutableJobs, sessions: Iterable[SessionView], closed: Collection[SessionId], *, max_batch: int,
    offered: Collection[str] = (),
) -> tuple[Plan, bool]:
    """Decide which sessions get jobs from the shelves.

    Args:
        shelves: what waits there, and which session knows what.
        sessions: those that may be given something.
        closed: sessions that are kept free for an isolated job.
        max_batch: jobs to assign at most.
        offered: shelves, by their lines, that go to whoever knows the name: it may take what others refused.

    Returns:
        The plan for the store; and whether jobs stay on a shelf that a session takes from, for want of room.
    """
    views = [view for view in sessions if not view.draining and not view.isolating and view.session not in closed]
    taken: dict[tuple[SessionId, str], int] = {}
    orders: list[RerouteAssignment] = []
    more = False
    for shelf in shelves.shelves:
        if shelf.paused:
            continue
        places = [(view.session, pool) for view in views
                  if takes(shelves, view.session, shelf)
                  or (shelf.line in offered and knows(shelves, view.session, shelf.name))
                  for pool in view.pools if any(share.queue == shelf.queue for share in pool.report.queues)]
        held = [pool.held + taken.get((session, pool.report.name), 0) for session, pool in places]
        slots = [max(1, pool.report.slots) for _, pool in places]
        room = [max(0, pool.report.capacity - n) for (_, pool), n in zip(places, held, strict=True)]
        wanted = min(shelf.jobs, max_batch)
        levels = [n / rate for n, rate in zip(held, slots, strict=True)]
        counts = fill(wanted, slots, levels, room) if wanted > 0 else [0] * len(places)
        for (session, pool), count in zip(places, counts, strict=True):
            if count:
                name = pool.report.name
                taken[session, name] = taken.get((session, name), 0) + count
                orders.append(RerouteAssignment(session, name, shelf.queue, shelf.line, count))
        given = sum(counts)
        max_batch -= given
        more = more or (bool(places) and given < shelf.jobs)
    return Plan(shelved=tuple(orders)), more


def unknown(shelves: UnroutableJobs, sessions: Iterable[SessionView]) -> tuple[UnroutableGroup, ...]:
    """Shelves whose jobs no session can run that serves the queue."""
    views = tuple(sessions)
    return tuple(shelf for shelf in shelves.shelves if not any(
        takes(shelves, view.session, shelf) for view in views if serves(view, shelf.queue)))


def unexplained(shelves: UnroutableJobs, sessions: Iterable[SessionView]) -> tuple[UnroutableGroup, ...]:
    """Those of them whose jobs some session knows: one of the jobs has to tell what it waits for."""
    views = tuple(sessions)
    return tuple(shelf for shelf in unknown(shelves, views) if not shelf.need
                 and shelf.line not in {shelf_line(shelf.queue, shelf.name, mark) for mark in ("", UNSEALED)}
                 and any(knows(shelves, view.session, shelf.name) for view in views))


def serves(view: SessionView, queue: str) -> bool:
    """Whether a pool of the session serves the queue."""
    return any(share.queue == queue for pool in view.pools for share in pool.report.queues)
