"""What waits and what runs at one moment of a day, and what the plan's slots, limits and pauses then allow."""

import bisect
from collections import Counter, defaultdict

from day_plan import NEVER


def rank(run):
    """Return a run's place in its queue: by priority, then by age."""
    return -run.job.priority, run.due_s, run.job.number


class State:
    """Follows a day's runs in the order of time.

    Attributes:
        waiting: a list in the order of `rank` for each combination of queue, tenant, limit and serial key.
        busy: slots in use, by node.
        running, starts_s: by limit key. A job counts once for each unit of its cost.
        costs: the costs that occur, by limit key.
        served: starts, by queue and tenant.
    """

    def __init__(self, plan):
        self.plan = plan
        self.waiting = {}
        self.busy = Counter()
        self.running = Counter()
        self.starts_s = defaultdict(list)
        self.served = Counter()
        self.costs = {key: {job.cost for job in plan.jobs if job.limit == key} for key in plan.limits}
        self._last_full_s = defaultdict(float)  # by key and cost
        self._completed_s = {}

    def add(self, run):
        bisect.insort(self.waiting.setdefault(_list_of(run.job), []), run, key=rank)

    def remove(self, run):
        """Take a run off its list, if it is there."""
        runs = self.waiting.get(_list_of(run.job), ())
        if run in runs:
            runs.remove(run)
            if not runs:
                del self.waiting[_list_of(run.job)]

    def start(self, run):
        self.remove(run)
        job = run.job
        self.busy[run.node] += 1
        self.served[job.queue, job.tenant] += 1
        if job.limit:
            self.running[job.limit] += job.cost
            self.starts_s[job.limit] += [run.start_s] * job.cost

    def end(self, run):
        job = run.job
        self.busy[run.node] -= 1
        if job.limit:
            for cost in self.costs[job.limit]:
                if self.is_full(job.limit, cost):
                    self._last_full_s[job.limit, cost] = run.end_s
            self.running[job.limit] -= job.cost
        if run.is_last_part:
            self._completed_s[job] = run.end_s

    def free_slots(self, now_s):
        """Return the number of idle slots of each node that has any."""
        free = {node: node.slots_at(now_s) - self.busy[node.name] for node in self.plan.nodes}
        return {node: count for node, count in free.items() if count > 0}

    def is_full(self, key, cost):
        """Return whether a key's concurrency limit has no room for a cost."""
        return self.running[key] + cost > self.plan.limits[key].running

    def key_room(self, key, now_s):
        """Return the cost that may start under a limit key now."""
        limit, starts_s = self.plan.limits[key], self.starts_s[key]
        room = limit.running - self.running[key]
        if limit.rate:
            in_period = len(starts_s) - bisect.bisect_right(starts_s, now_s - limit.per_s)
            room = min(room, limit.rate - in_period)
        return room

    def rate_room_s(self, key, cost):
        """Return from when a key's rate allows the start of a cost."""
        limit, starts_s = self.plan.limits[key], self.starts_s[key]
        if not limit.rate or len(starts_s) + cost <= limit.rate:
            return 0.0
        return starts_s[cost - 1 - limit.rate] + limit.per_s

    def serial_turn_s(self, job):
        """Return since when it is a job's turn under its serial key, or NEVER."""
        return self._completed_s.get(job.follows, NEVER) if job.follows else 0.0

    def allowed_since_s(self, run, now_s):
        """Return since when a run has lacked only a slot. That is later than now if something else holds it."""
        job = run.job
        since_s = max(run.due_s, run.excused_until_s, self.serial_turn_s(job))
        if job.limit:
            if self.is_full(job.limit, job.cost):
                return NEVER
            since_s = max(since_s, self._last_full_s[job.limit, job.cost], self.rate_room_s(job.limit, job.cost))
        for paused, resumed in self.plan.pauses:
            if job.queue == "default" and paused.sent_s <= now_s:
                since_s = max(since_s, resumed.at_s)
        return since_s


def _list_of(job):
    return job.queue, job.tenant, job.limit, job.serial
