"""A state machine that compares a store with the memory store."""

from __future__ import annotations

from collections import defaultdict
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

from batchkit import pack, runs
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from leaderwrites import advance_flows
from storekit import BOOM, Rig, held, job
from storeplaces import PLACES, rigs
from workflowkit import jobs_of, step

from callboard.actors.leader import workflows
from callboard.actors.leader.admission import AdmissionControl
from callboard.core.errors import QueueError
from callboard.core.limits.stored_admission import read_admission, read_holders, report_throttle, set_key_limit
from callboard.core.records import JobState, KeyLimit, NewJobs, Outcome, OutcomeKind
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.ids import flow_of, is_member
from callboard.core.storage.key_lists import unpack_joined
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec
from callboard.core.workflows.plan import At
from callboard.core.workflows.progress import all_to_check, moves_of, pack_addition
from callboard.core.workflows.stored_plans import add_steps, read_feed, read_flows, read_step_results

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.records import FlowChanges, NewJob, TakenJob

TICK_S = 1 / 1024
"""Of which any number is exact, so that both stores round it alike."""
KEYS = (("k",), ("two",), ("k", "two"), ())
KINDS = st.sampled_from([*[OutcomeKind.COMPLETED] * 4, OutcomeKind.FAILED, OutcomeKind.RETRY, OutcomeKind.LOST])
SHAPES = (
    (step("a", jobs=3), step("b", "a")),
    (step("a"), step("b", "a"), step("c", "a", "b", always=True)),
    (step("a", jobs=0), step("b"), step("c", "a", "b", delay_s=2.0), step("d", "c")),
)


class Twin:
    """One of the two stores, and what only it knows."""

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.store = rig.store
        self.admission_control = AdmissionControl(rig.store)
        self.again: frozenset[str] = frozenset()
        self.session = rig.node(capacity=4)
        self.running: dict[str, TakenJob] = {}
        self.late: list[Callable[[], object]] = []


class Twins(RuleBasedStateMachine):
    """Applies each operation to both stores and compares the replies."""

    place = "sqlite"

    def __init__(self) -> None:
        super().__init__()
        self.cleanup = ExitStack()
        folder = Path(self.cleanup.enter_context(TemporaryDirectory()))
        self.twins = [Twin(rigs(PLACES[place], folder, self.cleanup)) for place in ("memory", self.place)]
        self.ids: list[str] = []
        self.flows: list[str] = []

    def teardown(self) -> None:
        self.cleanup.close()

    def both(self, operation: Callable[[Twin], object]) -> Any:
        """Do it to both; what the first said."""
        replies = []
        for twin in self.twins:
            twin.rig.clock.advance(TICK_S)
            try:
                replies.append(operation(twin))
            except QueueError as error:
                replies.append(type(error))
        assert replies[0] == replies[1]
        return replies[0]

    def name(self) -> str:
        return f"n{len(self.ids) + len(self.flows):03}"

    # Programs ---------------------------------------------------------------------------------------------------------

    @initialize()
    def begin(self) -> None:
        self.both(lambda twin: set_key_limit(twin.store, "two", KeyLimit(running=2)))
        self.push_flow(SHAPES[0], frozenset(), None, None)
        self.push_limited([("k",), ("k",), ("k", "two")], tenant=None, delay_s=0.0)
        self.push_pack(3, 0.0, None, None)

    @rule(
        shape=st.sampled_from(SHAPES),
        gated=st.frozensets(st.sampled_from("abc")),
        unique=st.sampled_from([None, None, "u"]),
        expires_s=st.sampled_from([None, None, 5.0]),
    )
    def push_flow(self, shape: Any, gated: frozenset[str], unique: str | None, expires_s: float | None) -> None:
        flow = self.name()
        steps = [replace(one, jobs=bytearray(len(one.jobs)) if one.name in gated else one.jobs[:]) for one in shape]
        jobs = jobs_of(flow, *steps, unique=unique, expires_s=expires_s)
        jobs = [
            replace(one, gate=about(("k",))) if one.id.split("~")[1:2] and one.id.split("~")[1] in gated else one
            for one in jobs
        ]
        self.push(jobs)
        self.flows.append(flow)

    @rule(
        keys=st.lists(st.sampled_from(KEYS), min_size=1, max_size=4),
        tenant=st.sampled_from([None, "t", "u"]),
        delay_s=st.sampled_from([0.0, 0.0, 3.0]),
    )
    def push_limited(self, keys: list[tuple[str, ...]], tenant: str | None, delay_s: float) -> None:
        first = int(self.name()[1:])
        self.push(
            [
                job(f"n{first + number:03}", gate=about(one, tenant) if one or tenant else None, delay_s=delay_s)
                for number, one in enumerate(keys)
            ]
        )

    @rule(
        jobs=st.integers(2, 6),
        delay_s=st.sampled_from([0.0, 0.0, 3.0]),
        expires_s=st.sampled_from([None, 5.0]),
        again=st.none() | st.integers(0, 50),
    )
    def push_pack(self, jobs: int, delay_s: float, expires_s: float | None, again: int | None) -> None:
        """Push a batch among limited jobs; `again`: of a head that may be known."""
        number = len(self.ids) if again is None else again
        made = pack(number, jobs, delay_s=delay_s, expires_s=expires_s)
        self.push(NewJobs([made, job(self.name(), gate=about(("k",)))]))

    def push(self, jobs: Sequence[NewJob]) -> None:
        self.both(lambda twin: twin.store.push(jobs)[:2])
        self.ids += [one.id for one in jobs if one.id not in self.ids]

    @rule(seconds=st.sampled_from([0.5, 2.0, 6.0, 70.0]))
    def time(self, seconds: float) -> None:
        self.both(lambda twin: twin.rig.clock.advance(seconds))
        self.both(lambda twin: twin.store.promote_due(twin.rig.epoch, 100)[:2])

    # The leader -------------------------------------------------------------------------------------------------------

    @rule(times=st.sampled_from([1, 2, 5]))
    def lead(self, times: int) -> None:
        def advance(twin: Twin) -> object:
            done = workflows.advance(twin.store, twin.rig.epoch, 500, twin.again, twin.admission_control)
            twin.again = done.again
            return done

        for _ in range(times):
            self.both(advance)

    @rule()
    def decide_and_apply_later(self) -> None:
        """A leader's act that is on its way while others go on."""

        def decide(twin: Twin) -> None:
            found: FlowChanges = read_feed(twin.store, twin.rig.epoch, 500)
            moves = moves_of(found, twin.store.job_states(all_to_check(found)), 500)
            twin.late.append(partial(advance_flows, twin.store, twin.rig.epoch, moves))

        self.both(decide)

    @rule(data=st.data())
    def late_write_arrives(self, data: st.DataObject) -> None:
        if late := self.twins[0].late:
            which = data.draw(st.integers(0, len(late) - 1))
            self.both(lambda twin: twin.late[which]())

    # Nodes ------------------------------------------------------------------------------------------------------------

    @rule(count=st.integers(1, 4))
    def run(self, count: int) -> None:
        def run(twin: Twin) -> object:
            twin.rig.assign(twin.session, count)
            jobs = twin.rig.take(twin.session)
            twin.rig.begin(twin.session, *jobs)
            twin.running |= {one.id: one for one in jobs}
            return sorted((one.id, one.attempt, one.losses) for one in jobs)

        self.both(run)

    @rule(kinds=st.lists(KINDS, min_size=1, max_size=4), delay_s=st.sampled_from([0.0, 1.0, 5.0]))
    def finish(self, kinds: list[OutcomeKind], delay_s: float) -> None:
        """Finish a current or former run: some outcomes are late."""
        ended = list(zip(sorted(self.twins[0].running), kinds, strict=False))
        self.both(
            lambda twin: (
                twin.store.finish(
                    twin.session,
                    [
                        Outcome(held(twin.running[job_id]), kind, delay_s, BOOM, job_id.encode())
                        for job_id, kind in ended
                    ],
                ).applied
            )
        )
        for twin in self.twins:
            for job_id, kind in ended:
                if kind is not OutcomeKind.RETRY:  # whose outcome comes once more
                    del twin.running[job_id]

    @rule(first=st.integers(0, 2), count=st.integers(2, 4))
    def finish_by_runs(self, first: int, count: int) -> None:
        """Only what runs: each store has runs of its own."""
        running = [one for one in sorted(self.twins[0].running) if self.twins[0].rig.state(one) is JobState.RUNNING]
        ended = running[first : first + count]
        self.both(lambda twin: twin.store.finish(twin.session, runs(map(twin.running.pop, ended))).applied)

    @rule(times=st.integers(1, 3), kinds=st.lists(KINDS, min_size=4, max_size=4))
    def work(self, times: int, kinds: list[OutcomeKind]) -> None:
        """As long as all goes well."""
        for _ in range(times):
            self.lead(2)
            self.run(4)
            self.finish(kinds, 1.0)

    @rule()
    def node_dies(self) -> None:
        def die(twin: Twin) -> object:
            released = twin.rig.end(twin.session)
            twin.session = twin.rig.node(capacity=4)
            return released

        self.both(die)

    @rule(data=st.data())
    def add_steps(self, data: st.DataObject) -> None:
        if members := sorted(filter(is_member, self.twins[0].running)):
            job_id = data.draw(st.sampled_from(members))
            more = step("more", jobs=2)
            more.jobs[:] = bytes([At.WAITS] * 2)
            jobs = [replace(job(f"{flow_of(job_id)}~more~{place}"), waits=True) for place in range(2)]
            if (
                self.both(
                    lambda twin: add_steps(twin.store, job_id, twin.running[job_id].token, jobs, pack_addition([more]))
                )
                is True
            ):
                self.ids += [one.id for one in jobs if one.id not in self.ids]

    # Operators --------------------------------------------------------------------------------------------------------

    @rule(
        what=st.sampled_from(["cancel", "retry_failed", "forget", "throttle", "purge", "limit", "prune"]),
        data=st.data(),
    )
    def operate(self, what: str, data: st.DataObject) -> None:
        job_id = data.draw(st.sampled_from(self.ids))
        failed = [one for one in self.ids if self.twins[0].rig.state(one) is JobState.FAILED]
        name = data.draw(st.sampled_from(failed)) if failed else job_id
        operations: Mapping[str, Callable[[Twin], object]] = {
            "cancel": lambda twin: twin.store.cancel(job_id),
            "retry_failed": lambda twin: twin.store.retry_failed(name, None),
            "forget": lambda twin: twin.store.forget_failed([name]),
            "throttle": lambda twin: report_throttle(twin.store, job_id, 3.0),
            "purge": lambda twin: twin.store.purge("q"),
            "limit": lambda twin: set_key_limit(twin.store, "k", KeyLimit(running=len(job_id) % 3 + 1)),
            "prune": lambda twin: twin.store.prune_finished(),
        }
        self.both(operations[what])

    # Always -----------------------------------------------------------------------------------------------------------

    @invariant()
    def jobs_are_alike(self) -> None:
        self.both(
            lambda twin: {
                one.id: (
                    one.state,
                    one.attempts,
                    one.losses,
                    one.doubts,
                    one.due_ms,
                    one.expires_ms,
                    one.error,
                    one.list_name,
                    one.position,
                    one.body,
                )
                for state in JobState
                for one in twin.store.jobs(state, None, 1_000)
            }
        )
        self.both(lambda twin: twin.store.job_states(self.ids))
        self.both(lambda twin: twin.store.counts(["q"]))

    @invariant()
    def workflows_are_alike(self) -> None:
        self.both(lambda twin: unversioned(read_flows(twin.store, self.flows)))
        self.both(
            lambda twin: [read_step_results(twin.store, f"{flow}~{name}") for flow in self.flows for name in "abcd"]
        )
        self.both(lambda twin: feed_summary(read_feed(twin.store, twin.rig.epoch, 1_000)))

    @invariant()
    def lines_are_alike(self) -> None:
        self.both(lambda twin: sorted(read_holders(twin.store, self.ids)))
        self.both(lambda twin: read_admission(twin.store, twin.rig.epoch)._replace(version=0))


def unversioned(rows) -> list:
    """Each store has versions of its own: all that compares is whether there is one."""
    return sorted(row._replace(version=bool(row.version)) if hasattr(row, "version") else row for row in rows)


def about(keys: tuple[str, ...], tenant: str | None = None) -> bytes:
    """Return a job's encoded key spec."""
    return pack_key_spec(KeySpec("q", keys, tenant and Tenant(tenant), 0))


def feed_summary(found: FlowChanges) -> tuple[object, ...]:
    """Return the feed by job, and the count that joined each wait list: order within an operation is free."""
    jobs: dict[str, list[object]] = defaultdict(list)
    lines: dict[str, int] = defaultdict(int)
    for one in found.feed:
        if one.job_id == LIMITED and (new := unpack_joined(one.data)):
            lines[new.wait_list] += new.jobs
        else:
            waits = one.job_id.startswith(LIMITED) and one.state in {
                JobState.DELAYED,
                JobState.WAITING,
                JobState.RUNNING,
            }
            jobs[one.job_id].append((one.state, one.data if waits else None))
    return dict(jobs), dict(lines), unversioned(found.flows), found.due_checks
