"""The link from a child workflow to the job that started it with `job.run` or `job.wait_first`.

A link is a `data` entry in the parent's list, so it is deleted with the parent.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.codec import decode_or_none, encode
from callboard.core.errors import usage_failure
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import ByIds, InList, Put
from callboard.core.lifecycle import LIVE
from callboard.core.storage.ids import CHILD, MEMBER, flow_of
from callboard.core.storage.key_lists import serial_key

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import NewJob

ANCESTORS_MAX: Final = 10
"""Ancestors whose events a child receives: the topmost one, and the nearest ones."""
ONLY_STEP: Final = "job"
"""The step of the workflow that wraps a single job."""
_PREFIX: Final = "parent "
_POSITION: Final = 1 << 39  # apart from the job's other data
DEPTH_MAX: Final = 1_000
"""Generations through which a serial key is followed."""


class Link(NamedTuple):
    """A child workflow and its parent job.

    Attributes:
        name: The name that the parent gave it. Empty, like the fields below, if the entry can't be decrypted.
        mailbox_ids: The ancestors whose events the child receives, topmost first, each after its workflow.
        last_step: The step whose result is the child's result.
    """

    child: str
    parent: str
    name: str = ""
    mailbox_ids: Sequence[str] = ()
    last_step: str = ""


def only_job_of(child: str) -> str:
    """Return the id of the job in a child that wraps a single one."""
    return f"{child}{MEMBER}{ONLY_STEP}"


def put_link(link: Link) -> Put:
    """Return the write that stores a link."""
    too_far = list(dict.fromkeys(map(flow_of, link.mailbox_ids)))[1 : 1 - ANCESTORS_MAX]
    mailbox_ids = [mailbox_id for mailbox_id in link.mailbox_ids if flow_of(mailbox_id) not in too_far]
    return Put(DATA, _PREFIX + link.child, encode([link.name, mailbox_ids, link.last_step]), link.parent, _POSITION)


def parents_of(store: KvStore, job_ids: Iterable[str]) -> dict[str, Link]:
    """Return the links of the child workflows that these jobs are or belong to, by workflow id."""
    ids = [_PREFIX + flow_of(job_id) for job_id in job_ids if job_id.startswith(CHILD)]
    return (
        {link.child: link for link in map(_link_in, store.read_entries([ByIds(DATA, ids)]).entries[0])} if ids else {}
    )


def parent_of(store: KvStore, job_id: str) -> Link | None:
    """Return the link of the child workflow that this job is or belongs to."""
    return parents_of(store, [job_id]).get(flow_of(job_id))


def children_of(store: KvStore, job_id: str, limit: int) -> list[Link]:
    """Return the links to a job's children, oldest first."""
    return list(map(_link_in, store.read_entries([ask_links(job_id, limit)]).entries[0]))


def children_among(store: KvStore, job_ids: Iterable[str]) -> list[Link]:
    """Return the links to all children of these jobs."""
    asks = [InList(DATA, job_id, first=_POSITION, last=_POSITION) for job_id in job_ids]
    return [_link_in(entry) for entries in store.read_entries(asks).entries for entry in entries]


def ask_links(job_id: str, limit: int) -> InList:
    """Return the request for those links."""
    return InList(DATA, job_id, limit, _POSITION, _POSITION)


def _link_in(entry: KvEntry) -> Link:
    link = Link(entry.id.removeprefix(_PREFIX), entry.list_name)
    found = decode_or_none(entry.data)
    match found:
        case [str(name), list(), str(last_step), *_] if all(isinstance(mailbox_id, str) for mailbox_id in found[1]):
            mailbox_ids = dict.fromkeys([*found[1][: 2 * ANCESTORS_MAX], link.parent])
            return link._replace(name=name, mailbox_ids=tuple(mailbox_ids), last_step=last_step)
        case _:
            return link


# The serial keys that a job's ancestors keep while they wait for it.


def ancestors_of(store: KvStore, job_id: str) -> list[str]:
    """Return the ids of a job's parent, grandparent and so on."""
    found: list[str] = []
    while len(found) < DEPTH_MAX and (link := parent_of(store, job_id)) is not None:
        found.append(job_id := link.parent)
    return found


def check_keys_of_ancestors(store: JobStore, job_id: str, jobs: Sequence[NewJob]) -> None:
    """Raise PermanentError if one of the jobs that a job starts needs a turn that an ancestor has."""
    keys = {serial_key(job.key_spec) for job in jobs} - {None}
    ids = ancestors_of(store, job_id) if keys else []
    records = {job.id: job for job in store.records(ids)} if ids else {}
    for ancestor in map(records.get, ids):
        if ancestor is None or ancestor.state not in LIVE:  # nobody above it waits for these jobs
            return
        if (key := serial_key(ancestor.key_spec)) in keys:
            raise usage_failure(
                f"a job with the serial key {key!r} would never get the turn, which its ancestor "
                f"{ancestor.id} keeps while it waits: call its code there, or push it without waiting"
            )
