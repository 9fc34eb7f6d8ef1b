"""Invariants checked after every store operation, by comparing the memory store's rows before and after it.

The rules are derived from the guarantees, not from the store's code.
"""

# pyright: reportPrivateUsage=false
# The checks inspect the memory store's rows.
from __future__ import annotations

import math
from collections import Counter
from typing import TYPE_CHECKING, Any

from callboard.core.cluster.election import margin_s
from callboard.core.errors import QueueError
from callboard.core.execution.runs import EndKind
from callboard.core.records import CancelResult, Epoch, JobState, OutcomeKind, SessionId, Step, TakenJob, Token
from callboard.core.storage.ids import FLOW_NAME, flow_of, is_member

from .command_checks import CommandChecks
from .entity_checks import EntityChecks
from .limit_checks import LimitChecks
from .lock_checks import LockChecks
from .locked_jobs import ADDED
from .outliers import Outage
from .provider import Provider
from .sleeper_checks import SleeperChecks
from .snapshots import RowSnapshot, snapshot_of, touched
from .unique_checks import UniqueChecks
from .workflow_checks import FlowChecks

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from callboard.backends.store.memory import MemoryStore
    from callboard.core.records import Plan, SessionView, Term

    from .lease import Lease
    from .world import Process, ServerCall, World

SESSION_TTL_S = 3.0
LEASE_TTL_S = 3.0
ALONE_S = 30.0
"""An isolated job may share its node once it has waited or run for this long."""
S = JobState
SETTLED = frozenset({S.COMPLETED, S.FAILED, S.CANCELLED, S.WAITING})  # `FlowChecks.unsettled` checks waiting jobs
HELD = frozenset({S.ASSIGNED, S.RUNNING})
CHARGES_ATTEMPT = frozenset({OutcomeKind.COMPLETED, OutcomeKind.RETRY, OutcomeKind.FAILED})
FENCED = frozenset(
    {
        "begin_term",
        "promote_due",
        "survey",
        "poll",
        "assign",
        "end_session",
        "fire_ticks",
        "prune",
        "read_ticks",
        "fenced_read",
        "round",
    }
)


class Violation(AssertionError):
    """A violation of an invariant."""


class Checks:
    """The invariant checker of one store."""

    def __init__(self, world: World, store: MemoryStore) -> None:
        self.world, self.store = world, store
        self.rows: dict[str, RowSnapshot] = {}
        self._touched = touched(store)
        self._unfinished = 0
        self._done: bool | None = None  # the cached result of `all_done`
        self.owners: dict[int, str] = {}
        self.newest = Token(0, 0)
        self.issued: set[Token] = set()
        self._submitted: set[Token] = set()
        self.stopping: set[SessionId] = set()  # sessions that last reported no slots
        self.starts: dict[Token, str] = {}
        self.runs: Counter[str] = Counter()
        self.handles: Counter[str] = Counter()  # starts since an operator's last retry
        self.beats: dict[SessionId, float] = {}
        self.over: set[SessionId] = set()
        self.completed: set[Token] = set()
        self.late_requests = bool(world.network.doubled or world.network.late)
        self._isolating_s = math.inf  # when a job first had to run alone
        self.closed = (0.0, 0.0)  # from when to when queue `a` is outside its opening hours
        self._extra_capacity: Counter[tuple[SessionId, str]] = Counter()
        self.acknowledged: set[str] = set()
        self.lives: dict[str, Process] = {}
        self._nodes: dict[SessionId, str] = {}
        self.flows = FlowChecks(store, self.rows, self.need)
        self.outage = Outage(world, self.need)
        self.provider = Provider(world, self.rows, self.need)
        self.limits = LimitChecks(store, self.rows, self.need)
        self.entities = EntityChecks(store, self.rows, self.need)
        self.sleepers = SleeperChecks(world, self.need)
        self.locks = LockChecks(self.rows, self.need)
        self.unique = UniqueChecks(self.locks, self.need)
        self.commands = CommandChecks(self.rows, self.need)

    def fail(self, what: str) -> None:
        self.world.tell("CHECK", "VIOLATION", what)
        raise Violation(what)

    def need(self, holds: object, what: str, *values: object) -> None:
        """Fail unless `holds`. `what` is formatted only on failure, since a run makes about 100,000 checks."""
        if not holds:
            self.fail(what.format(*values))

    # Observations of nodes

    def leads(self, node: str, term: Term, lease: Lease) -> None:
        """Check that a node about to act as leader holds the lease."""
        self.need(lease.keeps(term), "{} acts in term {}, which the lease has ended", node, term.number)

    def gives(self, node: str, plan: Plan) -> None:
        """Check a leader's plan against opening hours. The store's clock counts whole milliseconds."""
        for session, pool, jobs in plan.extra_capacity:  # the most so far, since a plan may arrive late
            self._extra_capacity[session, pool] = max(jobs, self._extra_capacity[session, pool])
        closes_s, opens_s = self.closed
        queues = plan.jobs_by_queue().keys() | {one.job.queue for one in plan.isolated}
        self.need(
            "a" not in queues or not closes_s + 0.002 < self.world.now < opens_s - 0.002,
            "{} gives out jobs of a closed queue",
            node,
        )
        self.need(
            self.world.now >= opens_s or all(order.queue != "a" for order in plan.dispatch_rules),
            "{} leaves an order that may outlast its queue's hours",
            node,
        )

    def trusts(self, node: str, term: Term, until_s: float, lease: Lease) -> None:
        """Check that the lease lasts until `until_s` (simulated time), up to which the node will act as leader."""
        held = lease.ends_at if lease.leader() == term else self.world.now
        self.need(
            term.number in lease.excused or until_s <= max(held, self.world.now),
            "{} trusts term {} until {:.3f}, but the lease ends at {:.3f}",
            node,
            term.number,
            until_s,
            held,
        )

    def closes(self, by: str, session: SessionId) -> None:
        """Check that the node with boot id `by` closes only its own session or a dead node's."""
        if self._nodes[session] != by:
            self.buries(by, self._nodes[session])

    def buries(self, by: str, boot_id: str) -> None:
        """Check that a node is dead before the node with boot id `by` releases what it holds."""
        node = self.lives[by].name
        self.world.tell(node, "buries", boot_id)
        self.need(not self.lives[boot_id].alive, "{} takes {} for dead, which lives", node, boot_id)

    def may_start_until(self, node: str, session: SessionId, until_s: float) -> None:
        """Check the deadline (simulated time) up to which a node's worker processes may start jobs."""
        latest = self._latest_start_s(session)
        self.need(
            until_s <= latest,
            "{} may start jobs until {:.3f}, but by its last beat {:.3f} is the latest",
            node,
            until_s,
            latest,
        )

    def _latest_start_s(self, session: SessionId | None) -> float:
        last = -math.inf if session is None else self.beats[session]
        return last + SESSION_TTL_S - margin_s(SESSION_TTL_S) + 1e-6

    def submitted(self, node: str, job: TakenJob) -> None:
        """Check that a Worker submits each token to its executor only once."""
        self.need(job.token not in self._submitted, "{} hands out {} twice with {}", node, job.id, job.token)
        self._submitted.add(job.token)

    def started(self, node: str, job: TakenJob) -> None:
        """Check and record the start of a job."""
        self.world.tell(node, "runs", f"{job.id} {job.name} {tuple(job.token)} attempt {job.attempt}")
        row = self.rows.get(job.id)
        self.need(job.token not in self.starts, "{}: the token {} starts twice", job.id, job.token)
        self.need(
            row is not None and row.state is S.RUNNING and row.token == job.token,
            "{} starts {} with {}, but the store has {}",
            node,
            job.id,
            job.token,
            row,
        )
        latest = self._latest_start_s(None if row is None else row.session)
        self.need(self.world.now <= latest, "{} starts {} later than {:.3f}", node, job.id, latest)
        marked = row is not None and row.started
        self.need(marked or not job.careful, "{} starts {} before the store has its mark", node, job.id)
        self.limits.started(job.id)
        self.entities.started(job.id)
        self.locks.started(job.id, job.token)
        self.commands.started(self.store._table.by_id[job.id].job, job.token, self.store.store_now_ms())
        self.starts[job.token] = job.id
        self.runs[job.id] += 1
        self.handles[job.id] += 1
        most = {"once": 1, "poison": 4}.get(job.name)  # poison: one unconfirmed start, then three losses
        self.need(most is None or self.handles[job.id] <= most, "{} starts {} times", job.id, self.handles[job.id])

    def ended(self, node: str, job: TakenJob, kind: EndKind) -> None:
        """Record the end of a run."""
        self.world.tell(node, "ended", f"{job.id} {kind.name}")
        self.locks.ended(job.id, job.token, kind)
        if kind is EndKind.COMPLETED:
            self.completed.add(job.token)

    def not_defined(self, node: str, job: TakenJob) -> None:
        """Record that a node's code lacks a job."""
        self.world.tell(node, "does not define", job.id)
        self.locks.not_defined(job.id)

    def keeps(self, node: str, kept: Sequence[SessionView], real: Sequence[SessionView]) -> None:
        """Check that the leader's session cache matches the store, apart from heartbeat counters."""
        if kept != real:
            known, now = ({view.session: view._replace(counter=0) for view in views} for views in (kept, real))
            self.need(known == now, "{} keeps views {}, and they are {}", node, known, now)

    # Observations of the store

    def execute(self, caller: str, call: ServerCall) -> Any:
        """Run an operation, and check its changes."""
        if call.server.name != "store":
            return call.operation()
        try:
            result = call.operation()
        except QueueError:
            self._compare(f"refused {call.name}", None)
            raise
        self._answered(call.name, call.details, result)
        self.after(caller, call.name, call.details, result)
        return result

    def _answered(self, name: str, args: Any, result: Any) -> None:
        """Show the checks of unique keys what a client was told, if it has named its arguments."""
        if name == "push" and args:
            for job, returned_id in zip(args, result.ids, strict=True):
                self.unique.pushed(job, returned_id, self.store.store_now_ms())
        elif name == "cancel" and args and result is not CancelResult.TOO_LATE:
            self.unique.release(args[0])

    def unread_changes(self) -> set[int]:
        """Return the numbers of the change feed's records that no leader has processed."""
        return set(self.store._table.feed)

    def after(self, caller: str, name: str, details: Any, result: Any = None) -> None:
        """Check an operation that the store has accepted."""
        if name in FENCED:
            self._fenced(caller, name, details, result)
            details = details[1]
        if name == "add_steps" and result:
            job, steps = details
            row = self.rows[job.id]
            self.need((row.state, row.token) == (S.RUNNING, job.token), "{} adds steps, and runs no more", job.id)
            self.flows.added(job.id, steps)
        if name in {"beat", "open_session"}:
            self.beats[details or result] = self.world.now
        if name in {"beat", "report", "open_session"}:
            self._reported(details or result)
        if name == "open_session":
            self._nodes[result] = self.store._table.sessions[result].info.boot_id
        if name == "end_session":
            self._ended(details[1])
        elif name == "close_session":
            self.over.add(details)
        given = {
            row.session
            for row in self._touched.values()
            if row.state in HELD and (row.job.id not in self.rows or self.rows[row.job.id].token != row.token)
        }
        changed = self._compare(name, details)
        if changed or name in {"begin_term", "end_session", "open_session", "close_session"}:
            self.world.tell(caller, name, "; ".join(changed) or result)
            self._held()
        if name in {"assign", "round", "push"}:
            self._capacities(given)

    def _reported(self, session: SessionId) -> None:
        self.stopping.discard(session)
        if not any(pool.slots for pool in self.store._table.sessions[session].pools.values()):
            self.stopping.add(session)

    def _fenced(self, caller: str, name: str, details: Any, result: Any) -> None:
        boot_id, argument = details
        fence = self.store.fence()
        epoch = result if name == "begin_term" else argument[0] if name == "end_session" else argument
        if not isinstance(epoch, Epoch):
            raise TypeError(f"{name} tells no epoch: {epoch!r}")
        self.need(epoch == (fence.epoch, fence.owner), "{} accepted at {}, fence {}", name, epoch, fence)
        self.need(epoch.owner == boot_id, "{} acts at {}, which is another's", caller, epoch)
        self.need(self.owners.setdefault(epoch.number, boot_id) == boot_id, "two owners of epoch {}", epoch.number)
        self.need(epoch.number == max(self.owners), "epoch {} accepted after a later one", epoch.number)

    def _ended(self, session: SessionId) -> None:
        """Check that a session which the leader has ended can no longer start jobs."""
        if session in self.store._table.sessions or session in self.over:
            return
        self.over.add(session)
        until_s = self._latest_start_s(session)
        dead = not self.lives[self._nodes[session]].alive
        self.need(
            dead or self.world.now >= until_s, "session {} is ended, but may start jobs until {:.3f}", session, until_s
        )

    def _compare(self, name: str, details: Any) -> list[str]:
        table, rows, rule, newest = self.store._table.rows, self.rows, RULES.get(name), self.newest
        changed: list[str] = []
        for _, row in sorted(self._touched.items()):
            job_id = row.job.id
            old, new = rows.get(job_id), snapshot_of(row)
            if new == old:
                continue
            changed.append(f"{job_id} {old.state.name if old else '-'}>{new.state.name}")
            legal = rule is not None and rule(self, old, new, details, newest, job_id)
            self.need(legal, "{}: {} went from {} to {}", name, job_id, old, new)
            self.need(new.doubts <= 1, "{} is in doubt twice", job_id)
            self._unfinished += (new.state not in SETTLED) - (old is not None and old.state not in SETTLED)
            rows[job_id] = new
            if new.losses >= 2:
                self._isolating_s = min(self._isolating_s, self.world.now)
            self.flows.changed(job_id, old, new)
            self.limits.changed(job_id, old, new)
            self.entities.changed(job_id, old, new)
            self.locks.changed(row.job, new.state)
            self.unique.changed(job_id, new.state)
        if len(table) != len(rows):
            self.fail(f"{name} lost {rows.keys() - {row.job.id for row in table.values()}}")
        if changed or name == "round":
            self._done = None
        self._touched.clear()
        self.flows.after_operation()
        self.limits.after_operation()
        self.entities.after_operation()
        return changed

    def _held(self) -> None:
        table = self.store._table
        held = [row for row in self.rows.values() if row.state in HELD]
        by_session = Counter([row.session for row in held])
        self.need(set(by_session) <= set(table.sessions), "rows are held by dead sessions: {}", by_session)
        for view in self.store.sessions():
            self.need(
                view.held == by_session[view.session],
                "session {}: {} held, {} rows",
                view.session,
                view.held,
                by_session[view.session],
            )
        for session, isolated in Counter(row.session for row in held if row.losses >= 2).items():
            self.need(isolated == 1, "session {} has two isolated jobs", session)
            # The leader enforces isolation, and a plan that arrives late does not know of it.
            excused = self.late_requests or self.world.now >= self._isolating_s + ALONE_S
            self.need(excused or by_session[session] == 1, "session {} runs something beside an isolated job", session)

    def _capacities(self, given: set[SessionId | None]) -> None:
        """Check the capacity of sessions that just got jobs. Others may have lowered theirs below what they hold."""
        for view in self.store.sessions() if given else ():
            for pool in view.pools if view.session in given else ():
                self.need(
                    pool.held <= pool.report.capacity + self._extra_capacity[view.session, pool.report.name],
                    "session {} holds {} of {}",
                    view.session,
                    pool.held,
                    pool.report.capacity,
                )

    # At the end

    def all_done(self) -> bool:
        """Return True if all jobs have ended, except those blocked by a failed job or by running `SIEGE` jobs."""
        if self._done is None:
            besieged = sum(self.rows[job_id].state not in SETTLED for job_id in self.limits.besieged())
            self._done = self._unfinished == besieged and not any(self.unsettled())
        return self._done

    def relieve(self) -> None:
        """Let the `SIEGE` jobs finish."""
        self.limits.relieved, self._done = True, None

    def unsettled(self) -> Iterator[str]:
        """Yield a description of each wait that must still be resolved."""
        yield from self.flows.unsettled()
        yield from self.limits.unsettled()
        yield from self.entities.unsettled()

    def final(self) -> None:
        """Check the final state, after all faults have ended and the cluster has settled."""
        self.need(self.acknowledged <= set(self.rows), "an acknowledged push is missing")
        for view in self.store.sessions():
            self.need(view.held == 0, "session {} still holds {}", view.session, view.held)
        for row in self.store._table.rows.values():
            job, snapshot = row.job, self.rows[row.job.id]
            if job.name == FLOW_NAME:
                continue  # nobody runs it
            if snapshot.state is S.COMPLETED:
                self.need(
                    row.token in self.completed, "{} is completed, but no run with {} completed", job.id, row.token
                )
            if snapshot.state is S.FAILED and snapshot.losses < 3:
                lost = snapshot.losses if snapshot.once else 0
                self.need(snapshot.attempts + lost >= 1, "{} failed without attempt or losses", job.id)
            if job.name == "poison":
                self.need(snapshot.state is not S.COMPLETED, "{} can't complete", job.id)
            if job.name in {"ok", "quick", "long"} and snapshot.state is S.FAILED:
                self.need(snapshot.losses >= 3, "{} failed, but was never lost three times", job.id)


# The changes that each operation may make


def _same_counters(old: RowSnapshot, new: RowSnapshot) -> bool:
    return (old.attempts, old.losses, old.step, old.doubts) == (new.attempts, new.losses, new.step, new.doubts)


def _written(_checks: Checks, old: RowSnapshot | None, new: RowSnapshot, *_: Any) -> bool:
    return old is None and new.state in {S.READY, S.DELAYED, S.WAITING} and (new.attempts, new.losses) == (0, 0)


def _pushed(checks: Checks, old: RowSnapshot | None, new: RowSnapshot, _: Any, newest: Token, job_id: str) -> bool:
    if new.state is not S.RUNNING:
        return _written(checks, old, new)
    # Direct dispatch. Its conditions are checked against the rows, not the indexes that the store itself uses.
    table, queue = checks.store._table, checks.store._table.by_id[job_id].job.queue
    checks.need(new.session is not None and new.session in table.sessions, "{} is given to a dead session", job_id)
    if old is not None or new.token is None or new.session is None:
        return False
    checks.newest = max(checks.newest, new.token)
    checks.issued.add(new.token)
    before = [row.job.id for row in table.rows.values() if row.state is S.READY and row.job.queue == queue]
    checks.need(not before, "{} overtakes {}", job_id, before)
    checks.need(new.token > newest and new.token.epoch == checks.store.fence().epoch, "{} has an old token", job_id)
    checks.need(not table.queues[queue].paused, "{} is given from a paused queue", job_id)
    closes_s, opens_s = checks.closed
    checks.need(queue != "a" or not closes_s <= checks.world.now < opens_s, "{} is given from a closed queue", job_id)
    drains = table.drains(table.sessions[new.session].info.node)
    checks.need(not drains, "{} is given to a node that drains", job_id)
    silent_s = checks.world.now - checks.beats[new.session]
    checks.need(silent_s < SESSION_TTL_S / 2, "{} is given to a node that was silent for {} s", job_id, silent_s)
    others = [one for one in table.by_id if is_member(one) and one != job_id and flow_of(one) == flow_of(job_id)]
    return not new.limited and not others and _same_counters(new, new._replace(attempts=0, losses=0, doubts=0))


def _moves(*allowed: tuple[JobState, JobState]) -> Callable[..., bool]:
    """Return the rule of an operation that makes one of these changes of state, and charges nothing."""

    def rule(_checks: Checks, old: RowSnapshot | None, new: RowSnapshot, *_: Any) -> bool:
        return old is not None and (old.state, new.state) in allowed and _same_counters(old, new)

    return rule


_promoted = _moves((S.DELAYED, S.READY), (S.WAITING, S.CANCELLED))  # the latter: a workflow's deadline
_cancelled = _moves(*((state, S.CANCELLED) for state in (S.WAITING, S.DELAYED, S.READY, S.ASSIGNED)))
_woken = _moves((S.DELAYED, S.READY))
_woken_or_rescheduled = _moves((S.DELAYED, S.READY), (S.READY, S.DELAYED), (S.READY, S.WAITING))
_withdrawn = _moves((S.ASSIGNED, S.READY))


def _advanced(
    checks: Checks, old: RowSnapshot | None, new: RowSnapshot, details: Any, newest: Token, job_id: str
) -> bool:
    if old is None:
        return False
    if not is_member(job_id):
        ends = {(S.WAITING, S.COMPLETED), (S.WAITING, S.FAILED), (S.FAILED, S.WAITING)}
        return (old.state, new.state) in ends and _same_counters(old, new)
    if old.state is S.WAITING and not old.limited and new.state in {S.READY, S.DELAYED}:
        return _same_counters(old, new)
    if old.state in {S.COMPLETED, S.FAILED, S.CANCELLED} and new.state is S.WAITING:  # see `FlowChecks._check_rerun`
        checks.runs[job_id] = checks.handles[job_id] = 0
        return (new.attempts, new.losses, new.doubts) == (0, 0, 0)
    rule = _retried if old.state is S.FAILED else _cancelled
    return rule(checks, old, new, details, newest, job_id)


def _admitted(_checks: Checks, old: RowSnapshot | None, new: RowSnapshot, *_: Any) -> bool:
    change = {(S.WAITING, S.READY), (S.READY, S.WAITING), (S.DELAYED, S.WAITING)}
    return old is not None and old.limited and (old.state, new.state) in change and _same_counters(old, new)


def _assigned(checks: Checks, old: RowSnapshot | None, new: RowSnapshot, _: Any, newest: Token, job_id: str) -> bool:
    if old is None or new.token is None:
        return False
    checks.newest = max(checks.newest, new.token)
    fresh = new.token > newest and new.token not in checks.issued
    checks.issued.add(new.token)
    is_rerouted = old.state is S.DELAYED and checks.store._table.by_id[job_id].job.name == ADDED
    is_due = old.state is S.READY or is_rerouted
    return is_due and new.state in HELD and fresh and _same_counters(old, new) and not new.started


def _moved_and_assigned(checks: Checks, old: RowSnapshot | None, new: RowSnapshot, *more: Any) -> bool:
    if old is None:
        return False
    if old.state is S.READY and new.state in HELD:
        return _assigned(checks, old, new, *more)
    moved = new._replace(state=S.READY) if new.state in HELD else new  # the move's rule checks the counters
    rules: tuple[Any, ...] = _admitted, _woken, _advanced
    return any(rule(checks, old, moved, *more) for rule in rules) and (
        new == moved or _assigned(checks, moved, new, *more)
    )


def _taken(_checks: Checks, old: RowSnapshot | None, new: RowSnapshot, details: Any, *_: Any) -> bool:
    if old is None or old.token != new.token or not old.session == new.session == details:
        return False
    return (old.state, new.state) == (S.ASSIGNED, S.RUNNING) and _same_counters(old, new) and not new.started


def _marked(checks: Checks, old: RowSnapshot | None, new: RowSnapshot, details: Any, _: Token, job_id: str) -> bool:
    if old is None or old.state is not S.RUNNING or new != old._replace(started=True):
        return False
    session, batch = details
    named = old.session == session and any(held[1:] == (job_id, old.token) for held in batch)
    return named and (old.token in checks.starts or old.marked_first)


def _cut_off(checks: Checks, old: RowSnapshot, job_id: str) -> None:
    """Discount a run that a shutdown has interrupted, unless the job runs at most once."""
    if old.token in checks.starts and not old.once:
        checks.handles[job_id] -= 1


def _finished(
    checks: Checks, old: RowSnapshot | None, new: RowSnapshot, details: Any, newest: Token, job_id: str
) -> bool:
    outcomes, marks = details
    kinds = [outcome.kind for outcome in outcomes if old is not None and outcome.held[1:] == (job_id, old.token)]
    if old is None or not kinds:
        return _marked(checks, old, new, marks, newest, job_id)
    kind, cancelled = kinds[0], new.state is S.CANCELLED
    if kind is OutcomeKind.HANDED_BACK:
        _cut_off(checks, old, job_id)
        return old.state in HELD and new.state in {S.READY, S.CANCELLED} and _same_counters(old, new)
    if kind is OutcomeKind.NOT_KNOWN:
        if any(outcome.error for outcome in outcomes if outcome.held.id == job_id):  # it is held, and frees its keys
            checks.locks.gives_up_place(job_id)
        return old.token not in checks.starts and new.state in {S.DELAYED, S.CANCELLED} and _same_counters(old, new)
    if kind is OutcomeKind.ASLEEP:
        pardoned = cancelled or _same_counters(old._replace(losses=0, doubts=0), new)
        return old.state is S.RUNNING and new.state in {S.DELAYED, S.READY, S.CANCELLED} and pardoned
    final = old.once and kind in {OutcomeKind.RETRY, OutcomeKind.SNOOZED, OutcomeKind.LOST}
    attempt = (kind in CHARGES_ATTEMPT or (final and kind is OutcomeKind.SNOOZED)) and old.step is Step.HANDLE
    attempt = attempt and not (cancelled and kind in {OutcomeKind.RETRY, OutcomeKind.SNOOZED})
    loss = kind is OutcomeKind.LOST and not cancelled
    charged = (new.attempts, new.losses, new.doubts) == (old.attempts + attempt, old.losses + loss, old.doubts)
    refused = kind is OutcomeKind.PUT_OFF and old.token not in checks.starts
    ran = old.token in checks.starts or kind is OutcomeKind.CANCELLED or refused
    lands = {
        OutcomeKind.COMPLETED: {S.COMPLETED},
        OutcomeKind.FAILED: {S.FAILED},
        OutcomeKind.CANCELLED: {S.CANCELLED},
        OutcomeKind.LOST: {S.READY, S.CANCELLED} if new.losses < 3 else {S.FAILED},
    }.get(kind, {S.DELAYED, S.READY, S.CANCELLED})
    if final:
        lands = {S.FAILED, S.CANCELLED}
    return old.state is S.RUNNING and charged and ran and new.state in lands


def _released(
    checks: Checks, old: RowSnapshot | None, new: RowSnapshot, details: Any, _newest: Token, job_id: str
) -> bool:
    session = details[1] if isinstance(details, tuple) else details
    if old is None or old.session != session:
        return False
    if old.state is S.ASSIGNED:
        return new.state is S.READY and _same_counters(old, new)
    if new.state is S.CANCELLED:  # its cancellation had been asked for
        return old.state is S.RUNNING and _same_counters(old, new)
    if session in checks.stopping and not (old.once and old.started):
        checks.world.tell("CHECK", "goes back uncharged", job_id)
        _cut_off(checks, old, job_id)
        return old.state is S.RUNNING and new.state is S.READY and _same_counters(old, new)
    if not old.started:
        if not old.careful:
            checks.world.tell("CHECK", "is in doubt", job_id)
        back = old if old.careful else old._replace(doubts=1)
        return old.state is S.RUNNING and new.state is S.READY and _same_counters(back, new)
    # A job that is marked before its start may not have begun. All other marked jobs have.
    checks.need(old.token in checks.starts or old.marked_first, "{} never started, and is charged", job_id)
    lands = S.READY if old.losses < 2 and not old.once else S.FAILED
    charged = _same_counters(old._replace(losses=old.losses + 1), new)
    return old.state is S.RUNNING and new.state is lands and charged


def _retried(
    checks: Checks, old: RowSnapshot | None, new: RowSnapshot, _details: Any, _newest: Token, job_id: str
) -> bool:
    reset = (new.attempts, new.losses, new.doubts) == (0, 0, 0)
    checks.handles[job_id] = 0
    waits = job_id in checks.flows.flows or (old is not None and old.limited)
    then = S.WAITING if waits else S.READY
    return old is not None and (old.state, new.state) == (S.FAILED, then) and reset


RULES: dict[str, Any] = {
    "push": _pushed,
    "promote_due": _promoted,
    "assign": _assigned,
    "take": _taken,
    "mark_started": _marked,
    "finish": _finished,
    "end_session": _released,
    "close_session": _released,
    "cancel": _cancelled,
    "set_paused": _withdrawn,
    "retry": _retried,
    "fire_ticks": _written,
    "add_steps": _written,
    "apply_changes": _woken_or_rescheduled,
    "round": _moved_and_assigned,
}
