"""The ideal schedule: a scheduler that costs nothing. Queues and tenants take turns; then priority and age decide."""

import heapq
import itertools

from day_plan import NEVER, UNDEPLOYED
from day_runs import Note, Run
from day_state import State, rank


def ideal_notes(plan):
    """Return what the jobs of a plan would write down."""
    return _Scheduler(plan).play()


class _Scheduler:
    def __init__(self, plan):
        self._state = State(plan)
        self._killed_s = {node.name: node.killed_s for node in plan.nodes}
        self._notes = []
        self._timers = []
        self._order = itertools.count()
        self._children_left = {job: len(job.children) for job in plan.jobs}
        for event in plan.events:
            self._at(event.at_s)
        for job in plan.jobs:
            if not job.parent and job.name != UNDEPLOYED:
                self._make_due(job, 0, job.pushed_s + job.delay_s)

    def play(self):
        while self._timers:
            now_s = self._timers[0][0]
            while self._timers and self._timers[0][0] == now_s:
                _, _, action, run = heapq.heappop(self._timers)
                if action:
                    action(run)
            while self._start_next(now_s):
                pass
        return self._notes

    def _at(self, at_s, action=None, run=None):
        """Call `action(run)` at a time, and then fill the free slots."""
        if at_s < NEVER:
            heapq.heappush(self._timers, (at_s, next(self._order), action, run))

    def _make_due(self, job, part, due_s):
        run = Run(job, part, due_s)
        self._at(due_s, self._state.add, run)
        self._at(job.expired_s, self._state.remove, run)

    def _start_next(self, now_s):
        """Start the run that is next, on the emptiest node. Return whether there was one."""
        state = self._state
        free = state.free_slots(now_s)
        queues = {queue for node in free for queue in node.queues}
        firsts = [
            runs[0]
            for runs in state.waiting.values()
            if runs[0].job.queue in queues and state.allowed_since_s(runs[0], now_s) <= now_s
        ]
        if not firsts:
            return False
        run = min(firsts, key=lambda run: (state.served[run.job.queue, run.job.tenant], rank(run)))
        job = run.job
        node = max((one for one in free if job.queue in one.queues), key=lambda one: free[one] / one.slots_at(now_s))
        run.start_s, run.node = now_s, node.name
        run.end_s = min(now_s + job.durations_s[run.part], self._killed_s[node.name])
        state.start(run)
        self._notes.append(Note("start", job.number, run.part, now_s, run.node))
        self._at(run.end_s, self._end, run)
        for cost in state.costs.get(job.limit, ()):
            if (room_s := state.rate_room_s(job.limit, cost)) > now_s:
                self._at(room_s)
        return True

    def _end(self, run):
        job = run.job
        self._state.end(run)
        if run.end_s == self._killed_s[run.node]:
            self._make_due(job, run.part, run.end_s)
            return
        self._notes.append(Note("end", job.number, run.part, run.end_s, run.node))
        if job.parent:
            self._children_left[job.parent] -= 1
            if not self._children_left[job.parent]:
                self._make_due(job.parent, 1, run.end_s)
        elif job.children and not run.is_last_part:
            for child in job.children:
                self._make_due(child, 0, run.end_s)
        elif not run.is_last_part:
            self._make_due(job, 1, run.end_s + job.gap_s)
