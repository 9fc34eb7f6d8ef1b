"""Production loads: jobs that arrive one by one, backlogs, inboxes and busy slots, also across a network."""

from __future__ import annotations

from dataclasses import dataclass

RTT_MS = 2
FLEET_SLOTS = 200
"""Each job of a fleet waits for a second in all, so this is also its highest rate."""


@dataclass(frozen=True)
class Load:
    """One kind of work.

    Attributes:
        name: the prefix of its results, such as `NAME commits`.
        function: the function of a contender's module that pushes it. A contender without it is left out.
        count: pushes or messages in a full run.
        units: the steps of one push.
        groups: the number of keys, tenants or senders.
        pause_s: the time between a reply and the next message.
    """

    name: str
    title: str
    function: str
    count: int
    units: int = 1
    groups: int = 1
    pause_s: float = 0.0


BACKLOGS = (
    # About as long as the peers' drains that it is compared with. In a short one, the workers' wake-up dominates.
    Load("backlog plain", "plain jobs", "push_plain", 20_000),
    Load("backlog tenants", "100 tenants", "push_tenant", 1_000, groups=100),
    Load("backlog keys", "100 keys", "push_key", 1_000, groups=100),
    Load("backlog one key", "one key", "push_key", 100),
    Load("backlog steps", "steps, 10 a job", "push_steps", 100, units=10),
)
ARRIVALS = (
    Load("arrival plain", "a plain job", "push_plain", 60),
    Load("arrival key", "with a key", "push_key", 60, groups=100),
    Load("arrival tenant", "with a tenant", "push_tenant", 60, groups=100),
    Load("arrival serial key", "with a serial key", "push_serial", 60, groups=100),
    Load("arrival child", "with one child", "run", 20),
)
INBOXES = (
    Load("inbox 1", "1 sender", "push_reader", 400),
    Load("inbox 8", "8 senders", "push_reader", 400, groups=8),
    Load("inbox batches", "8 senders, taken 100 at a time", "push_batch_reader", 400, groups=8),
)
REPLIES = (
    Load("reply busy", "after a pause of 10 ms", "push_replier", 30, pause_s=0.01),
    Load("reply quiet", "after 300 ms", "push_replier", 7, pause_s=0.3),
    Load("reply asleep", "after 1.5 s, when callboard's job sleeps", "push_replier", 3, pause_s=1.5),
)
FLEETS = (
    Load("fleet plain", "one wait", "push_waiting", 800),
    Load("fleet steps", "five steps", "push_calls", 800),
    Load("fleet agent", "an agent", "push_agent", 800, groups=400),
)
BY_MEASURE = {"backlog": BACKLOGS, "arrival": ARRIVALS, "inbox": INBOXES, "reply": REPLIES, "fleet": FLEETS}
MEASURES = frozenset(BY_MEASURE)
