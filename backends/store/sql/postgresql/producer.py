"""Pushes to PostgreSQL, on the store's own connections or in a caller's transaction.

A push tries the ways that fit it, in this order. One that meets anything unusual writes nothing.

    way            for                                           is in
    `_dispatch`    one plain job, if its queue has rules         dispatch.py: it goes straight to a pool
    `_push_alone`  one plain job                                 single_push.py: it is announced to the leader
    `_push_group`  the plain jobs of concurrent callers          the same
    `push_within`  one job in a caller's transaction             single_push.py: commit_watcher.py announces it
    `_push`        any jobs                                      sql/producer.py

The first four take one round trip. `is_plain` says which jobs are plain. What a producer remembers of earlier pushes
only saves it a try that would fail: each statement checks its conditions itself.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from callboard.backends.store.lock_waits import waits_briefly
from callboard.backends.store.sql.dialect import CommitUncertain
from callboard.backends.store.sql.direct_dispatch import DirectDispatchStore
from callboard.backends.store.sql.tx import again
from callboard.core.errors import QueueError
from callboard.core.leader.dispatch_rules import ARRIVAL_MARGIN_MS
from callboard.core.leader.due import DUE_TOPIC
from callboard.core.records import Arrival, PushReceipt
from callboard.core.storage.batches import firsts_in

from .arrays import Texts, columns
from .caller_transaction import CallerConnection, run_within, visit
from .dispatch import GeneralDispatcher, fits_notification
from .payloads import encode_arrival
from .single_push import (
    PushedRow,
    PushedWithinRow,
    PushTarget,
    group_row,
    is_plain,
    is_refused,
    is_standalone,
    push_values,
    push_within_call,
    topic_of,
)

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence
    from contextlib import AbstractContextManager

    from callboard.backends.store.sql.dialect import Connection
    from callboard.backends.store.sql.new_jobs import BatchGroup
    from callboard.backends.store.sql.tx import Tx
    from callboard.core.records import (
        NewJob,
    )

    from .address import PostgresqlAddress
    from .async_caller import LoopCaller
    from .commit_watcher import CommitWatcher
    from .database import Database
    from .dispatch import PlainDispatcher
    from .notifier import PostgresqlNotifier


class PostgresqlProducer(DirectDispatchStore):
    """The part of `PostgresqlStore` that pushes jobs. That class sets these members."""

    _notifier: PostgresqlNotifier
    _database: Database
    _address: PostgresqlAddress
    _commits: CommitWatcher
    _plain_dispatcher: PlainDispatcher
    _schema: str
    _role: str
    _queues: dict[str, tuple[Any, ...]]
    """The aging and the maximum depth of each queue, as a general push last read them."""
    _undispatched: set[str]
    """The queues whose last push found no rules in force."""
    _last_assignment = 0
    """The highest assignment number that this store object has issued."""
    _caller_was_serializable = False
    """So was the transaction of the last single push. The next one then counts the queue's jobs beforehand."""
    _inserts_first = True

    # On the store's own connections

    def _saw_queues(self, rows: Sequence[tuple[Any, ...]]) -> None:
        self._queues.update((queue, (aging_ms, max_depth)) for queue, aging_ms, max_depth, _ in rows)

    def _push_singles(self, jobs: Sequence[NewJob]) -> PushReceipt:
        """Push jobs that are in no batch, by the first way that takes them."""
        try:
            receipt = self._push_one(jobs[0]) if len(jobs) == 1 else self._push_group(jobs)
        except CommitUncertain as unanswered:
            # The connection may have died unnoticed while it was idle. The id keeps a second push from adding a job.
            try:
                return self._push(jobs)
            except QueueError as error:
                raise CommitUncertain(f"{unanswered.message}; then {error.message}", cause=error) from error
        return receipt or self._push(jobs)

    def _fits_one_statement(self, job: NewJob) -> bool:
        """Return whether the job is plain, and its queue is not known to need the general push."""
        settings = self._queues.get(job.queue)
        return is_plain(job) and (settings is None or not is_refused(job, *settings))

    @again
    def _push_one(self, job: NewJob) -> PushReceipt | None:
        """Return None if nothing was written, like each of the ways below."""
        if not self._fits_one_statement(job):
            return None
        return self._dispatch(job) or self._push_alone(job)

    def _dispatch(self, job: NewJob) -> PushReceipt | None:
        """Push the job straight to a pool."""
        if job.queue in self._undispatched or not self._plain_dispatcher.accepts(job) or self._is_full(job.queue):
            return None
        if not (assigned := self._plain_dispatcher.push(job, self._guard_values())):
            return None
        self._record_assignment(assigned)
        return PushReceipt((job.id,), 1, notified=False)

    def _is_full(self, queue: str) -> bool:
        """Return whether the queue has the most jobs that any may have. Far below that, they are seldom counted."""
        if self._bound.is_far(queue):
            return False
        ((live, *_),) = self._database.write_idempotent(self._dialect.statements["producer.live_jobs"], (queue,))
        self._bound.record(queue, live)
        return bool(live >= self._bound.most)

    def _push_alone(self, job: NewJob) -> PushReceipt | None:
        """Store the job for the leader to assign, and learn whether the next one should try `_dispatch`."""
        call = self._dialect.statements["producer.push_single"], push_values(job, self._push_target(job))
        rows, notified = self._write_jobs(call, (job,))
        if not rows:
            return None
        pushed = PushedRow(*rows[0])
        if pushed.has_rule and notified:  # only a waiting leader is notified, and only its rules are in force
            self._undispatched.discard(job.queue)
        elif topic_of(job) == "leader":  # a job that is not ready shows nothing about that
            self._undispatched.add(job.queue)
        return self._single_receipt(job, pushed.live_jobs, notified=notified)

    def _push_group(self, jobs: Sequence[NewJob]) -> PushReceipt | None:
        """Store the jobs of a shared write. Only its callers push again, each alone, after a unique violation."""
        is_shared_write = waits_briefly.get()
        if not (
            is_shared_write and all(self._fits_one_statement(job) and self._bound.is_far(job.queue) for job in jobs)
        ):
            return None
        statement = self._dialect.statements["producer.push_group"]
        values = columns(statement, [group_row(job, self._options.aging_s) for job in jobs])
        ((new,),), notified = self._write_jobs((statement, (*values, *self._guard_values())), jobs)
        return PushReceipt(tuple(job.id for job in jobs), new, notified) if new else None

    def _dispatcher(self, tx: Tx, rule: str, row: BatchGroup) -> GeneralDispatcher | None:
        """Return the direct dispatch for a general push, unless the job is too large for it."""
        del rule  # it is read again, under its locks
        ((job_id, _, body, _),) = row.own
        if not fits_notification(job_id + row.common.name + row.queue, body + row.common.options):
            return None
        return GeneralDispatcher(tx, row, self._notifier.channel, self._guard_values(), self._record_assignment)

    def _write_jobs(self, call: tuple[str, Sequence[object]], jobs: Sequence[NewJob]) -> tuple[list[Any], bool]:
        """Run a push, and notify after its commit. Return its rows, and whether a ready job was announced."""
        notifier = self._notifier
        ready = [job.id for job in jobs if topic_of(job) == "leader"]
        is_in_feed = any(topic_of(job) == "flows" for job in jobs)
        after = [self._announcing(ready)] if ready else []
        if is_in_feed:
            after.append((self._dialect.statements["producer.notify"], (notifier.channel, notifier.payload("flows"))))
        rows, *sent = self._database.write_all([call], after)
        if is_in_feed:
            self._notify_after_commit("flows")
        return rows, bool(ready) and self._announced(sent[0])

    def _announcing(self, job_ids: Sequence[str]) -> tuple[str, Sequence[object]]:
        values = Texts(job_ids), self._notifier.channel, self._notifier.sender
        return self._dialect.statements["notifications.announce"], values

    def _announced(self, rows: Sequence[Any]) -> bool:
        """Pass the rows of `notifications.announce` to a leader in this process. Return whether there were any."""
        for queue, first_rank, last_rank, *_ in rows:
            self._notifier.announce_local(Arrival(queue, first_rank, last_rank))
        return bool(rows)

    def _announce(self, tx: Tx) -> None:
        def record(rows: list[Any]) -> None:
            tx.announced = self._announced(rows)

        _, values = self._announcing(tx.arrived)
        tx.later("notifications.announce", values, record)

    # In a caller's transaction

    def push_within(self, jobs: Sequence[NewJob], connection: object) -> PushReceipt:
        """Push in the caller's transaction. A single job takes one statement."""
        is_single = len(jobs) == 1 and is_standalone(jobs[0]) and not self._has_former_holder(jobs[0], connection)
        if is_single and (receipt := self._push_single_within(jobs[0], connection)):
            return receipt
        self._count_outside(jobs)
        return super().push_within(jobs, connection)

    def _push_single_within(self, job: NewJob, connection: object) -> PushReceipt | None:
        """Write the job by one statement. Returns None if nothing was written."""

        def attempt(*, counts_first: bool) -> PushedWithinRow | None:
            if counts_first:
                self._count_outside((job,))
            must_count = counts_first or self.is_behind_pooler
            name, values = push_within_call(job, self._push_target(job), must_count=must_count)
            statement = self._dialect.statements[name]
            row = run_within(connection, self._database.name, statement, values, may_prepare=not self.is_behind_pooler)
            return None if row is None else PushedWithinRow(*row)

        found = attempt(counts_first=self._caller_was_serializable)
        if found is not None and found.transaction_id is None:
            found = attempt(counts_first=True)
        if found is None or found.transaction_id is None:
            return None
        self._caller_was_serializable = found.is_serializable
        payload = f":{topic_of(job)}"
        if topic_of(job) == "leader":
            # Rounded, so that a loop of pushes shares one notification. The leader's margin makes up for it.
            rank = found.position - found.position % ARRIVAL_MARGIN_MS
            payload = encode_arrival(Arrival(job.queue, rank, rank))
        self._commits.watch(found.transaction_id, (payload,), 1)
        return self._single_receipt(job, found.live_jobs, notified=False)

    def _count_outside(self, jobs: Sequence[NewJob]) -> None:
        """Find the queues that are far below their limit, so that the caller's transaction need not read counters."""
        if self.is_behind_pooler:  # a second connection might wait for the caller's
            return
        statement = self._dialect.statements["producer.live_jobs"]
        for queue in {job.queue for job in firsts_in(jobs)}:
            if not self._bound.is_far(queue):
                uncommitted = self._commits.uncommitted_jobs()
                ((live, *_),) = self._database.write_idempotent(statement, (queue,))
                self._bound.record(queue, live + uncommitted)

    def _caller_transaction(self, connection: object) -> AbstractContextManager[CallerConnection | LoopCaller]:
        return visit(connection, self._database.name)

    @property
    def is_behind_pooler(self) -> bool:
        return bool(self._address.shares_sessions)

    def transaction_id(self, connection: object) -> int | None:
        if not self.is_behind_pooler:
            return None
        with self._caller_transaction(connection) as caller:
            return int(caller.run(self._dialect.statements["store.transaction_id"]).fetchone()[0])

    @contextmanager
    def _reach_tables(self, connection: Connection) -> Generator[Any]:
        """Leave a search path or a role that hides the tables. After an error, the savepoint restores both."""
        statements = self._dialect.statements
        path, role, user, is_visible, writer = connection.run(
            statements["store.caller_session"], (self._schema, self._options.table_prefix, self._role)
        ).fetchone()
        if writer is None:
            self._need_tables(connection)
        if switches := writer is not None and (writer != user or not (is_visible or self._address.schema)):
            connection.do(statements["store.set_session"], (self._schema, writer))
        yield connection.run(statements["store.row"]).fetchone()
        if switches:
            connection.do(statements["store.set_session"], (path, role))

    def _is_read_only(self, cause: BaseException | None) -> bool:
        return getattr(cause, "sqlstate", "") == "25006"

    def _notify_in_caller_transaction(self, connection: Connection, tx: Tx) -> None:
        topics = tx.topics & {"flows"}
        if tx.ready:
            topics.add("leader")
        if tx.delayed:
            topics.add(DUE_TOPIC)
        if topics:  # the leader may be waiting by the commit
            (transaction_id,) = connection.run(self._dialect.statements["store.transaction_id"]).fetchone()
            self._commits.watch(transaction_id, [f":{topic}" for topic in topics], tx.new_jobs)

    # For both

    def _push_target(self, job: NewJob) -> PushTarget:
        jobs_max = None if self._bound.is_far(job.queue) else self._bound.most
        tests_ms, store_id, _ = self._guard_values()
        return PushTarget(store_id, self._options.aging_s, jobs_max, tests_ms)

    def _single_receipt(self, job: NewJob, live_jobs: int | None, *, notified: bool) -> PushReceipt:
        if live_jobs is not None:
            self._bound.record(job.queue, live_jobs + 1)
        return PushReceipt((job.id,), 1, notified)

    def _record_assignment(self, rows: list[Any]) -> None:
        self._last_assignment = max(self._last_assignment, rows[0][0])
