"""The kinds of day. Each fills in a plan that takes about half a minute."""

import itertools
import math
import statistics
from functools import partial

from day_plan import UNDEPLOYED, Limit, Plan

DAYS = {}


def day(fill):
    DAYS[fill.__name__] = fill
    return fill


def plan_of(name, seed):
    plan = Plan(seed)
    DAYS[name](plan)
    return plan


@day
def tail(plan):
    """Jobs of one name have very unequal durations."""
    plan.join(4, 4)
    plan.stream("single", 15, 0, 25, plan.weighted({0.005: 95, 0.3: 4, 12: 1}))
    for at_s in range(3, 25, 3):
        plan.push("burst", at_s, [0.005] * 25)


@day
def rare(plan):
    """A name that is nearly always quick is slow twice, beside a second name."""
    plan.join(4)
    plan.stream("sync", 8, 0, 4, 0.002)
    plan.push("slow", 4, [18])
    plan.push("slow", 4.5, [18])
    plan.stream("mail", 10, 0, 20, 0.06, name="other")
    for at_s in range(6, 20, 3):
        plan.push("burst", at_s, [0.06] * 20, name="other")


@day
def bulk(plan):
    """The few slow jobs of a bulk push lie side by side."""
    plan.join(4, 4)
    plan.stream("before", 20, 0, 3, 0.002)
    plan.push("bulk", 4, [0.002] * 100 + [12] * 6 + [0.002] * 200)


@day
def urgent(plan):
    """Urgent jobs arrive while a backlog turns slow."""
    plan.join(4, 4)
    plan.push("backlog", 0, [0.003] * 300 + [plan.chance.uniform(1, 3) for _ in range(80)])
    plan.stream("urgent", 1, 1, 18, 0.05, name="other", priority=10)


@day
def flood(plan):
    """Two queues share the pools, and one is flooded."""
    plan.join(4, 4, queues=("default", "mail"))
    plan.push("flood", 2, [plan.chance.uniform(0.5, 2.5) for _ in range(90)])
    plan.stream("mail", 3, 0, 18, 0.01, name="other", queue="mail")


@day
def unequal(plan):
    """A small node works beside a large one."""
    plan.join(2, 16)
    plan.stream("quick", 20, 0, 22, 0.005)
    plan.stream("slow", 0.8, 3, 14, 12)
    for at_s in range(4, 22, 3):
        plan.push("burst", at_s, [0.005] * 40)


@day
def join(plan):
    """A node joins when slow jobs have filled the only other one."""
    plan.join(2)
    plan.join(8, at_s=4)
    plan.push("backlog", 0, [0.003] * 150 + [22] * 2 + [1] * 60)


@day
def scale(plan):
    """Pools grow and shrink under a backlog."""
    plan.join(2, 2)
    duration_s = plan.weighted({0.3: 9, 6: 1})
    plan.push("backlog", 0, [duration_s() for _ in range(180)])
    for at_s, slots in (3, 8), (9, 2), (16, 6):
        plan.change(at_s, "scale", 0, slots)
        plan.change(at_s, "scale", 1, slots)


@day
def deploy(plan):
    """New nodes replace the old ones, which finish their long jobs."""
    plan.join(4, 4)
    plan.join(4, at_s=2)
    plan.join(4, at_s=10)
    plan.change(7, "stop", 0)
    plan.change(16, "stop", 1)
    plan.push("long", 1, [24] * 4, name="other")
    plan.stream("plain", 8, 0, 25, 0.05)
    plan.stream("tenant", 2, 0, 25, 0.05, tenant="acme")


@day
def crash(plan):
    """A node dies while it runs jobs, and the other has room for them."""
    plan.join(12, 4)
    plan.push("long", 1, [14] * 8, name="other")
    plan.change(4, "kill", 1)
    plan.stream("plain", 4, 0, 25, 0.05)


@day
def tenants(plan):
    """New tenants arrive behind the long jobs of a noisy one."""
    plan.join(4, 4)
    plan.push("noisy", 0, [plan.chance.uniform(5, 9) for _ in range(32)], name="other", tenant="noisy")
    plan.stream("quiet", 0.7, 2, 18, 0.02, tenant=lambda: f"quiet{len(plan.jobs)}")


@day
def grow(plan):
    """Slots are added for a tenant's long jobs."""
    plan.join(2)
    plan.push("import", 0, [22] * 12, tenant="acme")
    plan.change(3, "scale", 0, 12)


@day
def shrink(plan):
    """A large node stops, and finishes a tenant's long jobs."""
    plan.join(3, 12)
    plan.push("import", 0, [27] * 9, name="other", tenant="acme")
    plan.change(2, "stop", 1)
    plan.stream("quiet", 1, 2, 22, 0.05, tenant="globex")


@day
def keys(plan):
    """Brief jobs have limits and serial keys, and a few holders are slow."""
    plan.join(6, 6)
    plan.limits = {"api": Limit(running=3), "rated": Limit(running=9, rate=5)}
    plan.push("limit", 0, [0.05] * 60 + [12] * 2 + [0.05] * 150, limit="api")
    plan.push("rate", 0, [0.05] * 80, limit="rated")
    plan.push("slow serial", 0, [0.01] * 20 + [10] + [0.01] * 20, serial="slow")
    plan.stream("serial", 4, 0, 16, 0.02, serial=lambda: f"order{plan.chance.randrange(5)}")
    plan.stream("plain", 4, 0, 16, 0.02)


@day
def behind(plan):
    """Jobs with keys are pushed first, into a queue that then stays five seconds behind."""
    plan.join(2, 2)
    plan.limits = {"rated": Limit(running=9, rate=2)}
    plan.push("serial", 0, [0.2] * 10, serial="order")
    plan.push("limit", 0, [0.2] * 10, limit="one")
    plan.push("rate", 0, [0.05] * 12, limit="rated")
    plan.push("plain", 0.3, [0.5] * 40)
    plan.stream("plain", 8, 0.3, 20, 0.5)


@day
def shared(plan):
    """A busy queue and an idle one use the same key."""
    plan.join(2)
    plan.join(2, queues=("mail",))
    plan.limits = {"api": Limit(running=4)}
    plan.push("report", 0, [14] * 2, name="other")
    plan.push("sync", 1, [0.1] * 10, limit="api")
    plan.stream("urgent", 1, 2, 12, 0.05, queue="mail", limit="api", priority=10)


@day
def parents(plan):
    """More parents wait for children than there are slots."""
    plan.join(2)
    child_s = plan.weighted({0.01: 8, 2: 1})
    plan.stream(
        "parent",
        0.8,
        0,
        18,
        (0.01, 0.01),
        between="children",
        children=lambda: [child_s() for _ in range(plan.chance.choice((1, 1, 4)))],
    )
    plan.push("parent", 8, [(0.01, 0.01)] * 10, between="children", children=[0.05])
    plan.stream("plain", 2, 0, 18, 0.02, name="other")


@day
def outage(plan):
    """For a while each job fails at once, and the retries then take their time."""
    plan.join(6, 6)
    plan.stream("before", 5, 0, 3, 0.5)
    plan.stream("after", 5, 9, 20, 0.5)
    retry_s = plan.weighted({0.3: 24, 8: 1})
    plan.stream("retry", 20, 3, 9, lambda: (0.001, retry_s()), between="retry", gap_s=6)


@day
def clock(plan):
    """A thousand jobs are due at once, among delays, sleeps, retries and cron."""
    plan.join(8, 8)
    plan.cron(until_s=18)
    plan.push("thousand", 0, [0.01] * 1000, delay_s=10)
    plan.stream("delay", 2, 0, 14, 0.01, delay_s=plan.uniform(0.1, 5))
    for between in "sleep", "retry":
        plan.stream(between, 1, 0, 14, (0.01, 0.01), between=between, gap_s=plan.uniform(0.1, 5))


@day
def expiry(plan):
    """Jobs expire behind slow ones."""
    plan.join(2)
    plan.stream("before", 20, 0, 3, 0.012)
    plan.push("slow", 4, [14] * 2)
    plan.stream("code", 2, 5, 12, 0.002, expires_s=2)


@day
def undeployed(plan):
    """A tenant has ten jobs that no node defines."""
    plan.join(5)
    plan.push("undeployed", 3, [0.01] * 10, name=UNDEPLOYED, tenant="acme")
    plan.stream("same tenant", 1, 0, 15, 0.05, tenant="acme")
    plan.stream("other tenants", 3, 0, 15, 0.05, tenant=plan.weighted({"globex": 1, "initech": 1}))


@day
def pause(plan):
    """The queue is paused while quick jobs wait on a node, behind slow ones."""
    plan.join(2)
    plan.stream("before", 20, 0, 3, 0.012)
    plan.push("slow", 4, [5] * 2)
    plan.push("waiting", 4.1, [0.012] * 40)
    plan.pause(4.6, until_s=13)
    plan.stream("during", 2, 5, 16, 0.012)


@day
def mixed(plan):
    """Nodes, changes and traffic are all drawn from the seed."""
    chance = plan.chance
    queues = ("default", "mail")
    plan.join(*(chance.randint(3, 8) for _ in range(chance.randint(1, 3))), queues=queues)
    if chance.random() < 0.5:
        plan.change(chance.uniform(3, 15), "scale", 0, chance.randint(3, 10))
    if chance.random() < 0.5:
        plan.join(chance.randint(2, 6), queues=queues, at_s=chance.uniform(2, 6))
        plan.change(chance.uniform(14, 18), "stop", len(plan.nodes) - 1)
    if chance.random() < 0.3:
        plan.pause(paused_s := chance.uniform(3, 12), until_s=paused_s + 4)
    plan.limits = {"api": Limit(running=chance.randint(1, 4)), "rated": Limit(running=9, rate=chance.randint(3, 6))}
    traffic = {
        "urgent": {"priority": 10, "name": "other"},
        "mail": {"queue": "mail", "name": "other"},
        "tenants": {"tenant": plan.weighted({"acme": 6, "globex": 2, "initech": 1})},
        "limit": {"limit": "api"},
        "rate": {"limit": "rated"},
        "serial": {"serial": lambda: f"order{chance.randrange(3)}"},
        "delay": {"delay_s": plan.uniform(0.1, 5)},
        "expiring": {"expires_s": 4},
    }
    duration_s = plan.weighted({0.01: 60, 0.1: 30, 0.5: 8, 4: 2})
    plan.stream("plain", 4, 0, 20, duration_s)
    for group in chance.sample(list(traffic), 4):
        plan.stream(group, chance.uniform(0.5, 2.5), 0, 20, duration_s, **traffic[group])
    between = chance.choice(("retry", "sleep"))
    plan.stream(between, 1, 0, 16, (0.01, 0.1), between=between, gap_s=plan.uniform(0.1, 4))
    for _ in range(chance.randint(1, 3)):
        plan.push("burst", chance.uniform(2, 16), [duration_s() for _ in range(chance.randint(10, 40))])


_BACKLOG_S = 12
_BACKLOG_JOB_S = 0.1
_SPARE_SLOTS = 6
_PLAIN_JOB_S = 0.2
_BEHIND_S = 4
_FLOOR = 0.8
"""The share of its limit that a key must deliver. Floors catch a mechanism that breaks down, and are no goals."""
_FLOOR_SLOWED = 0.6
"""The same where the leader passes the key on, costs leave room unused, or long jobs must end first."""
_FLOOR_SHARED = 0.4
"""The same where later jobs get every second slot."""
_BACKLOG_LIMITS = {
    "rate": {"running": 6, "rate": 2},
    "limit1": {"running": 1},
    "limit3": {"running": 3},
    "limit20": {"running": 20},
}
_BACKLOG_VARIANTS = {
    "limit3-rate": {"limits": {"running": 3, "rate": 100}},
    "rate20": {"limits": {"running": 9, "rate": 20}},
    "rate25-limit3": {"limits": {"running": 3, "rate": 25}},
    "limit3-costs": {"limits": {"running": 6}, "costs": (2,)},
    "limit3-keys": {"limits": {"running": 3}, "has_other_keys": True},
    "limit3-once": {"limits": {"running": 3}, "at_most_once": True},
    "limit20-once": {"limits": {"running": 20}, "at_most_once": True},
    "limit3-retries": {"limits": {"running": 3}, "retried": 0.3, "gap_s": 0.2},
    "limit3-retries-at-once": {"limits": {"running": 3}, "retried": 0.3, "gap_s": 0.0},
}
_NEW_SLOT_VARIANTS = {
    "limit10-mixed-costs": ({"running": 10}, (1, 2, 3)),
    "limit4-high-costs": ({"running": 4}, (1, 3)),
    "rate1-short-period": ({"running": 9, "rate": 1, "per_s": 0.1}, (1,)),
}
"""Limits and costs under which many starts can't take over the key and slot of one job that has just ended."""
_URGENT_LIMITS = {
    "limit1": {"running": 1},
    "limit3": {"running": 3},
}
_URGENT_AT_S = 3
_LONG_JOB_S = 2


def backlog(
    plan, limits, nodes, *, is_behind, costs=(1,), has_other_keys=False, retried=0.0, plain_s=_PLAIN_JOB_S, **options
):
    """A key has a backlog of jobs of 100 ms: alone, or ahead of plain jobs that keep the queue behind.

    Each job has one of the `costs`. The share `retried` of them fails once.
    """
    is_slowed = limits["running"] == 1 or has_other_keys or len(costs) > 1
    floor = _FLOOR_SHARED if is_behind else _FLOOR_SLOWED if is_slowed else _FLOOR
    limit = plan.limits["api"] = Limit(**limits, floor=floor)
    per_second = min((limit.rate or math.inf) / limit.per_s, limit.running / _BACKLOG_JOB_S) / statistics.mean(costs)
    slots_used = math.ceil(per_second * _BACKLOG_JOB_S)
    slots = math.ceil((slots_used + _SPARE_SLOTS) / nodes)
    plan.join(*[slots] * nodes)
    jobs = round(per_second * _BACKLOG_S)
    if has_other_keys or len(costs) > 1:
        for number in range(jobs):
            cost, other_key = plan.chance.choice(costs), f"account:{number}" if has_other_keys else None
            plan.push("backlog", 0, [_BACKLOG_JOB_S], limit="api", cost=cost, other_key=other_key, **options)
    elif retried:
        attempts = [1 + (plan.chance.random() < retried) for _ in range(jobs)]
        durations_s = [(_BACKLOG_JOB_S,) * count for count in attempts]
        plan.push("backlog", 0, durations_s, limit="api", priority=1, between="retry", **options)
    else:
        plan.push("backlog", 0, [_BACKLOG_JOB_S] * jobs, limit="api", cost=costs[0], **options)
    if is_behind:
        plain_per_second = (slots * nodes - slots_used) / plain_s
        duration_s = plan.uniform(plain_s / 2, plain_s * 3 / 2)
        plan.push("plain", 0.3, [duration_s() for _ in range(round(plain_per_second * _BEHIND_S))], name="other")
        plan.stream("plain", plain_per_second, 0.3, _BACKLOG_S, duration_s, name="other")


def urgent_backlog(plan, limits, slots):
    """A key gets a backlog of urgent jobs of 100 ms while long jobs fill every slot, and no pool prefetches."""
    limit = plan.limits["api"] = Limit(**limits, floor=_FLOOR_SLOWED)
    plan.join(*slots)
    duration_s = plan.uniform(_LONG_JOB_S / 2, _LONG_JOB_S * 3 / 2)
    work_s = sum(slots) * (_URGENT_AT_S + _BACKLOG_S + _BEHIND_S) - limit.running * _BACKLOG_S
    plan.push("plain", 0, [duration_s() for _ in range(work_s // _LONG_JOB_S)], name="other")
    jobs = round(limit.running * _BACKLOG_S / _BACKLOG_JOB_S)
    plan.push("backlog", _URGENT_AT_S, [_BACKLOG_JOB_S] * jobs, limit="api", priority=1)


def _add_backlog_days():
    for (name, limits), is_behind, nodes in itertools.product(_BACKLOG_LIMITS.items(), (False, True), (1, 3)):
        suffix = ("-behind" if is_behind else "") + ("-nodes" if nodes > 1 else "")
        DAYS[name + suffix] = partial(backlog, limits=limits, nodes=nodes, is_behind=is_behind)
    for name, variant in _BACKLOG_VARIANTS.items():
        DAYS[name] = partial(backlog, nodes=1, is_behind=False, **variant)
        DAYS[name + "-behind-nodes"] = partial(backlog, nodes=3, is_behind=True, **variant)
    for name, (limits, costs) in _NEW_SLOT_VARIANTS.items():
        DAYS[name] = partial(backlog, limits=limits, nodes=1, is_behind=False, costs=costs)
        DAYS[name + "-nodes"] = partial(DAYS[name], nodes=3)
        DAYS[name + "-behind-nodes"] = partial(DAYS[name], nodes=3, is_behind=True)
    DAYS["limit3-behind-long"] = partial(DAYS["limit3-behind"], plain_s=_LONG_JOB_S)
    DAYS["rate5-behind-long"] = partial(DAYS["limit3-behind-long"], limits={"running": 9, "rate": 5})
    for name, limits in _URGENT_LIMITS.items():
        DAYS[name + "-urgent"] = partial(urgent_backlog, limits=limits, slots=(9,))
        DAYS[name + "-urgent-nodes"] = partial(urgent_backlog, limits=limits, slots=(3, 3, 3))


_add_backlog_days()
