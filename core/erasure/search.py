"""The search for a customer's jobs. It reads all jobs, as no index leads from a tenant to those that have ended."""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple, Self

from callboard.core import tags
from callboard.core.body import read_body
from callboard.core.checks import PAGE_MAX
from callboard.core.codec import SEALED
from callboard.core.durable.approvals import HOOK_PREFIX
from callboard.core.durable.children import children_among, parents_of
from callboard.core.durable.sagas import undone_by
from callboard.core.erasure.customer import KeyUsers, keys_in
from callboard.core.erasure.entries import PAGE, all_entries
from callboard.core.errors import CodecError
from callboard.core.kv.kinds import CELERY_RESULT, DEBOUNCED
from callboard.core.kv.store import entries_by_id
from callboard.core.kv.values import ByIds
from callboard.core.lifecycle import LIVE
from callboard.core.records import JobState
from callboard.core.scheduling import debounce
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.storage.ids import FLOW_NAME, flow_of, is_member
from callboard.core.storage.job_states import in_parts
from callboard.core.storage.unique_keys import bare_key
from callboard.core.workflows.progress import plan_of
from callboard.core.workflows.stored_plans import RESULT, read_flows

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.erasure.customer import Customer
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, NewJob, ScheduleRow, Tombstone


class _Job(NamedTuple):
    state: JobState = JobState.FORGOTTEN
    key_spec: bytes | None = None


class JobSearch:
    """One search, whose attributes have the result after `run`.

    Attributes:
        jobs: The states of the customer's jobs, each after the job that led to it. FORGOTTEN if only traces are left.
        found_by: The job that led to each one that is not itself marked as the customer's.
        spared: The caller, if it is the customer's. It is not among `jobs`, and counts as another's.
        users: The keys of the customer's jobs and of all others.
        schedules: The customer's cron entries.
        until_ms: The store's time after all jobs were read.
        debounced: Those of `jobs` that have no row yet.
        tombstones: Those of `jobs`, and those with a unique key that may be the customer's.
        shared: Others' workflows and parents that have a job of the customer, and jobs whose tag is in doubt.
        needed: The customer's jobs whose result such a workflow may still pass on.
        unreadable: The number of jobs that this process can't decrypt.
    """

    def __init__(self, store: JobStore, customer: Customer, caller: str | None = None) -> None:
        """Begin empty. `caller` is the id of the job in which the erasure runs."""
        self._store, self._customer, self._caller = store, customer, caller
        self._workflows: dict[str, dict[str, _Job]] = defaultdict(dict)  # with their members, whoever's they are
        self._hooks: dict[str, dict[str, _Job]] = defaultdict(dict)  # by the job whose approval they announce
        self._ambiguous: set[str] = set()  # jobs that the index has under the tag, or under it in another case
        self.jobs: dict[str, JobState] = {}
        self.found_by: dict[str, str] = {}
        self.users = KeyUsers(customer, set(), set(), set())
        self.schedules: list[ScheduleRow] = []
        self.tombstones: list[Tombstone] = []
        self.debounced, self.shared, self.needed = set[str](), set[str](), set[str]()
        self.spared: str | None = None
        self.until_ms = self.unreadable = 0

    def run(self) -> Self:
        """Search the store, once. Store errors propagate."""
        # First, what is itself marked as the customer's.
        self._scan_schedules()
        self._scan_jobs()
        self.until_ms = self._store.store_now_ms()
        # Then what belongs to those jobs. Only after that can a workflow turn out to have no others.
        self._follow(self._set_aside_mixed())
        self._follow(self._claim_workflows())
        self._note_keys_of_other_members()
        # The caller has led to its children and keys like any job. To cancel it would end the erasure.
        if self._caller in self.jobs:
            self.spared = self._caller
            del self.jobs[self._caller]
        # The rest follows from the final set of jobs.
        self.tombstones = list(filter(self._may_be_own, self._store.tombstones()))
        self.shared = self._shared()
        self.needed = self._needed()
        return self

    def left_after_deletion(self) -> set[str]:
        """Return the jobs found, without the erased children that the spared job's history still names."""
        return {
            job_id
            for job_id, state in self.jobs.items()
            if not (state is JobState.FORGOTTEN and self.spared and self.found_by.get(job_id) == self.spared)
        }

    def _spellings_in(self, job: JobRecord | NewJob) -> set[str]:
        """Return the forms in which a job has the customer's name. Only the exact one makes it the customer's."""
        customer = self._customer
        if job.id in customer.jobs or customer.has_key_spec(job.key_spec):
            return {customer.name}
        try:
            return customer.spellings_in(job)
        except CodecError:  # encrypted, which is reported, or damaged, and so without tags
            return set()

    def _note_doubts(self, job: JobRecord | NewJob, spellings: set[str]) -> None:
        """Record for the report that a job is encrypted, or has the name in another spelling."""
        self.unreadable += job.body.startswith(SEALED)
        self.users.similar.update(spellings - {self._customer.name})

    def _scan_schedules(self) -> None:
        """Find the cron entries of which a job is the customer's."""
        for row in read_schedules(self._store):
            for job in (row.job, *row.steps):
                self._note_doubts(job, spellings := self._spellings_in(job))
                if self._customer.name in spellings:
                    self.schedules.append(row)
                    break

    def _note_keys_of_other_members(self) -> None:
        """Record the keys of the workflows' members that have not turned out to be the customer's."""
        for members in self._workflows.values():
            for job_id, job in members.items():
                if job_id not in self.jobs:
                    self.users.others.update(keys_in(job.key_spec))

    def _may_be_own(self, one: Tombstone) -> bool:
        key = bare_key(one.unique_key)
        return one.id in self.jobs or bool(key and (key in self._customer.keys or self._customer.is_named_in(key)))

    def _scan_jobs(self) -> None:
        """Find the jobs that are marked as the customer's, also pruned ones of which traces may be left."""
        store, customer = self._store, self._customer
        indexed, of_workflows = tags.all_ids(store, customer.tag) if customer.tag else (set[str](), set[str]())
        if customer.tag:  # a Celery task's first job has its own id as a tag, which is not in the index
            indexed |= entries_by_id(store, CELERY_RESULT, [customer.tag]).keys()
        unseen = indexed | customer.jobs
        trimmed: list[JobRecord] = []  # their arguments and tags were pruned
        for job in _all_jobs(store):
            self._note_doubts(job, spellings := self._spellings_in(job))
            is_own = customer.name in spellings
            if is_own or job.body or job.id not in indexed:
                self._visit(job.id, _Job(job.state, job.key_spec), is_own=is_own, is_workflow=job.name == FLOW_NAME)
            else:
                trimmed.append(job)
            unseen.discard(job.id)
            if job.name.startswith(HOOK_PREFIX) and not customer.excludes(job.key_spec):
                with suppress(CodecError):  # as in `_spellings_in`
                    self._hooks[str(read_body(job.body).arguments.get("job_id"))][job.id] = _Job(
                        job.state, job.key_spec
                    )
            if is_own and job.list_name == debounce.WAIT_LIST:
                self.debounced.add(job.id)
        gone = {job_id: _Job() for job_id in sorted(unseen)}
        gone |= {flow: _Job() for flow in map(flow_of, of_workflows) if flow not in self._workflows[flow]}
        if self.users.similar:  # the index ignores case, so it can't tell whose these are
            self._ambiguous = {*gone, *(job.id for job in trimmed)} - customer.jobs
            gone = {job_id: job for job_id, job in gone.items() if job_id not in self._ambiguous}
        for job in trimmed:
            self._visit(
                job.id,
                _Job(job.state, job.key_spec),
                is_own=job.id not in self._ambiguous,
                is_workflow=job.name == FLOW_NAME,
            )
        self._visit_removed(gone)

    def _visit_removed(self, gone: dict[str, _Job]) -> None:
        """Add these pruned jobs of the customer, and those that their tombstones mark."""
        store, customer = self._store, self._customer
        for one in store.tombstones():
            removed = _Job(key_spec=one.key_spec)
            if one.id in gone or customer.has_key_spec(one.key_spec):
                gone[one.id] = removed
            elif one.id not in self._workflows.get(flow_of(one.id), ()):
                self._visit(one.id, removed, is_own=False)
        for part in in_parts(list(gone)):
            taken = store.job_states(part)  # the id may be another job's by now
            for job_id in (job_id for job_id in part if job_id not in taken):
                self._visit(job_id, gone[job_id], is_own=True)

    def _visit(self, job_id: str, job: _Job, *, is_own: bool, is_workflow: bool = False) -> None:
        if is_workflow or is_member(job_id):
            self._workflows[flow_of(job_id)][job_id] = job
        elif not is_own:
            self.users.others.update(keys_in(job.key_spec))
        if is_own:
            self._add(job_id, job)

    def _add(self, job_id: str, job: _Job, found_by: str = "") -> None:
        self.jobs[job_id] = job.state
        self.users.own.update(keys_in(job.key_spec))
        if found_by:
            self.found_by[job_id] = found_by

    def _own_in(self, flow: str) -> dict[str, _Job]:
        """Return a workflow and its members; if another tenant has some, only the remaining members."""
        jobs = {flow: _Job(), **self._workflows.get(flow, {})}
        others = {job_id for job_id, job in jobs.items() if self._customer.excludes(job.key_spec)}
        left_out = others | {flow} if others and flow not in self._customer.jobs else set[str]()
        return {job_id: job for job_id, job in jobs.items() if job_id not in left_out}

    def _set_aside_mixed(self) -> list[str]:
        """Leave out the workflows in which another tenant has jobs, and return all that remains."""
        self.jobs = {job_id: state for job_id, state in self.jobs.items() if job_id in self._own_in(job_id)}
        return list(self.jobs)

    def _follow(self, job_ids: Sequence[str]) -> None:
        """Add the members, children, compensations and approval hooks of these jobs, and theirs."""
        while job_ids:
            links = [(job_id, job_id) for job_id in job_ids if job_id in self._workflows]
            for part in in_parts(job_ids, PAGE):
                links += [(link.parent, link.child) for link in children_among(self._store, part)]
                links += [link for link in undone_by(self._store, part).items() if link[1]]
            new = {
                job_id: (job, parent)
                for parent, flow in links
                for job_id, job in self._own_in(flow).items()
                if job_id not in self.jobs
            }
            new |= {
                job_id: (job, parent)
                for parent in job_ids
                for job_id, job in self._hooks.get(parent, {}).items()
                if job_id not in self.jobs
            }
            for job_id, (job, parent) in new.items():
                self._add(job_id, job, parent)
            job_ids = list(new)

    def _claim_workflows(self) -> list[str]:
        """Add the workflows that have only the customer's jobs. The pruned jobs of a group may have been anyone's."""
        members = {flow_of(job_id): job_id for job_id in self.jobs if flow_of(job_id) not in self.jobs}
        flows = [flow for flow in members if all(one in self.jobs for one in self._workflows[flow] if one != flow)]
        unknown = {
            row.flow
            for part in in_parts(flows)
            for row in read_flows(self._store, part)
            for step in plan_of(row).steps
            if step.many
            for index in range(len(step.jobs))
            if step.job_id(row.flow, index) not in self.jobs
        }
        claimed = [flow for flow in flows if flow not in unknown]
        for flow in claimed:
            self._add(flow, self._workflows[flow].get(flow, _Job()), members[flow])
        return claimed

    def _shared(self) -> set[str]:
        parents = {link.parent for part in in_parts(list(self.jobs)) for link in parents_of(self._store, part).values()}
        return {*map(flow_of, self.jobs), *parents, *self._ambiguous} - self.jobs.keys()

    def _needed(self) -> set[str]:
        unfinished = {
            flow for flow in self.shared if self._workflows[flow].get(flow, _Job()).state in {*LIVE, JobState.FAILED}
        }
        found: set[str] = set()
        for part in in_parts([job_id for job_id in self.jobs if flow_of(job_id) in unfinished], PAGE):
            found.update(job.id for job in self._store.records(part) if job.result)
            found.update(entry.id for entry in self._store.read_entries([ByIds(RESULT, part)]).entries[0])
        return found


def _all_jobs(store: JobStore) -> Iterator[JobRecord]:
    """Yield all jobs, some of them twice. The states are read in the order in which jobs pass through them."""
    for entry in all_entries(store, DEBOUNCED):
        if (job := debounce.find_job(store, entry.id)) is not None:
            yield job
    yield from _held(store)  # also first, since a running job may go back to waiting
    for state in (JobState.WAITING, JobState.DELAYED):
        yield from _in_order(store, state)
    for counts in store.counts():
        yield from _in_order(store, JobState.READY, counts.queue)
    yield from _held(store)
    for state in (JobState.COMPLETED, JobState.CANCELLED, JobState.FAILED):
        yield from _in_order(store, state)


def _held(store: JobStore) -> Iterator[JobRecord]:
    for state in (JobState.ASSIGNED, JobState.RUNNING):
        yield from (page := store.jobs(state, None, PAGE_MAX))
        while len(page) == PAGE_MAX:
            yield from (page := store.jobs(state, None, PAGE_MAX, page[-1].id))


def _in_order(store: JobStore, state: JobState, queue: str | None = None) -> Iterator[JobRecord]:
    yield from (page := store.in_order(state, queue, PAGE)).jobs
    while page.next is not None:
        yield from (page := store.in_order(state, queue, PAGE, page.next)).jobs
