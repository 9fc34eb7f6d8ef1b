"""Judges a day by its plan and its runs. It imports nothing of callboard, and reads neither the store nor a log."""

from collections import Counter
from typing import NamedTuple

from day_plan import NEVER
from day_state import State, rank

BOUND_S = 2.0
FINDINGS = {
    "idle": "waited for longer than the bound while it was allowed to start, and next for an idle slot",
    "overtaken": "waited for longer than the bound after a later, less urgent or better served job had started",
    "unused": "over a fifth of the slot time that jobs could have used was idle",
    "underdelivered": "a limit with a backlog delivered too little of what it allows",
    "incomplete": "had not completed when the day ended",
    "twice": "ran again although its node had not died",
    "early": "started before it was due",
    "expired": "started later than the bound after its expiry",
    "paused": "started later than the bound after its queue was paused",
    "over slots": "started on a node whose slots were all in use",
    "over limit": "started although its concurrency limit was reached",
    "over rate": "started although its rate limit was reached",
    "out of order": "started before the previous job of its serial key had completed",
}
_SAMPLE_S = 0.0503  # not a round number, which would keep step with the jobs' durations
_SAME_TIME_S = 1.0
"""Jobs that become due or allowed within this time of each other may start in either order."""
_EARLY_S = 0.05
_RATE_JITTER = 0.1
"""The share of a period by which first lines may be closer together than the starts that a rate counts."""
_HANDOVER_S = 0.5
"""A slot counts as unused once a job could have had it for this long."""
_UNUSED_MAX = 0.2
_UNUSED_IGNORED_S = 15.0
_END, _DUE, _EXPIRY, _START, _SAMPLE = range(5)  # their order within one instant


class Finding(NamedTuple):
    """A key of FINDINGS, the group or limit key that it is about, and what was seen."""

    kind: str
    subject: str
    detail: str


def judge(plan, runs, end_s, bound_s=BOUND_S):
    """Return the findings of a day that was watched until `end_s`."""
    findings = _Oracle(plan, end_s, bound_s).judge(runs)
    for key, share in deliveries(plan, runs).items():
        if share < plan.limits[key].floor:
            findings.append(Finding("underdelivered", key, f"{share:.1%}"))
    return findings


def deliveries(plan, runs):
    """Return for each backlogged key the share of its allowance that was used between its first and last start."""
    return {
        key: _delivery(limit, [run for run in runs if run.job.limit == key and run.start_s < NEVER])
        for key, limit in plan.limits.items()
        if limit.floor
    }


def _delivery(limit, runs):
    """Return the used share of the rate or of the concurrency limit, whichever is the bottleneck."""
    starts_s = sorted(run.start_s for run in runs for _ in range(run.job.cost))
    return max(_share_of_rate(limit, starts_s), _share_of_concurrency(limit, runs, starts_s))


def _share_of_rate(limit, starts_s):
    if not limit.rate or len(starts_s) <= limit.rate:
        return 0.0
    periods, first = divmod(len(starts_s) - 1, limit.rate)
    return periods * limit.per_s / max(starts_s[-1] - starts_s[first], limit.per_s)


def _share_of_concurrency(limit, runs, starts_s):
    if len(starts_s) <= limit.running:
        return 0.0
    last_s = starts_s[-1]
    busy_s = sum((min(run.end_s, last_s) - run.start_s) * run.job.cost for run in runs)
    return busy_s / (limit.running * (last_s - starts_s[0])) if busy_s else 0.0


class _Oracle:
    def __init__(self, plan, end_s, bound_s):
        self._plan, self._end_s, self._bound_s = plan, end_s, bound_s
        self._nodes = {node.name: node for node in plan.nodes}
        self._state = State(plan)
        self._idle_s = Counter()
        self._used_s = self._unused_s = 0.0
        self._found = {}

    def judge(self, runs):
        steps = {
            _END: self._state.end,
            _DUE: self._state.add,
            _EXPIRY: self._state.remove,
            _START: self._start,
            _SAMPLE: self._sample,
        }
        timeline = [(number * _SAMPLE_S, _SAMPLE, number * _SAMPLE_S) for number in range(int(self._end_s / _SAMPLE_S))]
        for run in runs:
            timeline += [
                (run.due_s, _DUE, run),
                (run.job.expired_s, _EXPIRY, run),
                (run.start_s, _START, run),
                (run.end_s, _END, run),
            ]
        for _, step, subject in sorted((one for one in timeline if one[0] < NEVER), key=lambda one: one[:2]):
            steps[step](subject)
        for run in runs:
            if self._idle_s[run] > self._bound_s:
                self._find("idle", run, self._idle_s[run])
            if run.end_s == NEVER and run.job.must_complete:
                self._find("incomplete", run, min(run.start_s, self._end_s) - run.due_s)
        return self._findings()

    def _find(self, kind, run, waited_s):
        self._found.setdefault((kind, run.job.group), {}).setdefault(run.job.number, waited_s)

    def _findings(self):
        findings = []
        for (kind, group), waits_s in self._found.items():
            worst = max(waits_s, key=waits_s.get)
            count = "1 job" if len(waits_s) == 1 else f"{len(waits_s)} jobs"
            findings.append(Finding(kind, group, f"{count}; job {worst} waited for {waits_s[worst]:.1f} s"))
        usable_s = self._used_s + self._unused_s
        if self._unused_s > max(_UNUSED_MAX * usable_s, _UNUSED_IGNORED_S):
            findings.append(Finding("unused", "all slots", f"{self._unused_s:.0f} of {usable_s:.0f} s"))
        return findings

    def _sample(self, now_s):
        """Give the idle slots to the waiting runs that are next, and count the time against those."""
        state = self._state
        self._used_s += _SAMPLE_S * state.busy.total()
        free = state.free_slots(now_s)
        room = {key: state.key_room(key, now_s) for key in self._plan.limits}
        slots = sum(free.values())
        for run in sorted((run for runs in state.waiting.values() for run in runs[:slots]), key=rank):
            job = run.job
            node = next((node for node, count in free.items() if count and job.queue in node.queues), None)
            allowed_s = now_s - state.allowed_since_s(run, now_s)
            if node is None or allowed_s < 0 or (job.limit and room[job.limit] < job.cost):
                continue
            free[node] -= 1
            if job.limit:
                room[job.limit] -= job.cost
            self._idle_s[run] += _SAMPLE_S
            if allowed_s > _HANDOVER_S:
                self._unused_s += _SAMPLE_S

    def _start(self, run):
        for kind in self._broken_rules(run):
            self._find(kind, run, run.wait_s)
        if not run.part and not run.repeats:  # a job that has begun may go first
            for other in self._overtaken_by(run):
                self._find("overtaken", other, min(other.start_s, self._end_s) - run.start_s)
        self._state.start(run)

    def _broken_rules(self, run):
        state, job, now_s = self._state, run.job, run.start_s
        node, limit = self._nodes[run.node], self._plan.limits.get(job.limit)
        slots = max(node.slots_at(now_s + shift_s) for shift_s in (-self._bound_s, 0, self._bound_s))
        is_paused = any(paused.at_s + self._bound_s < now_s < resumed.sent_s for paused, resumed in self._plan.pauses)
        broken = {
            "twice": run.repeats == "twice",
            "early": now_s < run.earliest_s - _EARLY_S,
            "expired": now_s > job.expired_s + self._bound_s,
            "paused": is_paused and job.queue == "default",
            "over slots": state.busy[run.node] >= slots,
            "over limit": limit and state.is_full(job.limit, job.cost),
            "over rate": limit and now_s < state.rate_room_s(job.limit, job.cost) - _RATE_JITTER * limit.per_s,
            "out of order": state.serial_turn_s(job) == NEVER,
        }
        return [kind for kind, is_broken in broken.items() if is_broken]

    def _overtaken_by(self, run):
        """Yield the runs that should have started instead, and then waited for longer than the bound."""
        now_s = run.start_s
        for runs in self._state.waiting.values():
            # Under a key, only the first is certain to have had room.
            for other in runs[:1] if runs[0].job.limit or runs[0].job.serial else runs:
                if not self._goes_before(other, run):
                    break
                waited_s = min(other.start_s, other.job.expired_s, self._end_s) - now_s
                if waited_s > self._bound_s and self._state.allowed_since_s(other, now_s) < now_s - _SAME_TIME_S:
                    yield other

    def _goes_before(self, first, second):
        """Return whether a run has the better claim. Between queues, and with and without a tenant, neither has."""
        one, other = first.job, second.job
        if one.queue != other.queue:
            return False
        if one.tenant == other.tenant:
            return (-one.priority, first.due_s + _SAME_TIME_S) < (-other.priority, second.due_s)
        served = self._state.served
        both_have_tenants = one.tenant and other.tenant
        return both_have_tenants and not served[one.queue, one.tenant] and served[other.queue, other.tenant] > 0
