"""A store half a second away: everything goes slower, and nothing breaks.

A call is one round trip on Redis, one or two on PostgreSQL and MariaDB (test_round_trips.py counts
them); the lease is the ten round trips that docs/reference/servers.md asks for.
"""

import signal

import faultjobs
import pytest
from faulthistory import bit, hold
from faultkit import FULL, boot_s, tell, within
from faultstores import on_servers

pytestmark = [pytest.mark.faults, pytest.mark.timeout(400 if FULL else 90), pytest.mark.slow]

ROUND_TRIP_S = 0.5
LEASE_TTL_S = 10 * ROUND_TRIP_S
JOBS = 400 if FULL else 12
SLOTS = 10


@on_servers("postgresql")
def test_a_store_half_a_second_away_slows_and_breaks_nothing(fleet, kind):
    nodes = fleet(kind=kind, proxied=True, slots=SLOTS, lease_ttl_s=LEASE_TTL_S, session_ttl_s=2 * LEASE_TTL_S)
    nodes.start_all("n1", "n2")
    ids = nodes.queue.push_many(faultjobs.work.bind(0.01) for _ in range(100 if FULL else 40))
    hold(nodes.settle(30), "slow", "not everything ended before it was slow")
    nodes.store.proxy.delay_s = ROUND_TRIP_S / 2
    began_s = boot_s()
    took_s = push_s = 0.0
    jobs = 0
    while took_s <= LEASE_TTL_S:  # it has to be renewed
        ids += nodes.queue.push_many(faultjobs.work.bind(0.05) for _ in range(JOBS))
        jobs += JOBS
        push_s = push_s or boot_s() - began_s
        bit(push_s >= ROUND_TRIP_S, f"a push took {push_s:.2f} s")
        hold(nodes.settle(300 if FULL else 60), "slow", f"not everything ended: {nodes.file.states()}")
        took_s = boot_s() - began_s
    nodes.store.proxy.delay_s = 0.0
    history = nodes.history()
    history.check_finished("slow", ids)
    history.check_ran("slow")
    history.check_once("slow")
    hold(not history.named("dispatcher.session_ended"), "slow", "a session was ended")
    wrong = [row for row in history.rows.values() if (row.attempts, row.losses) != (1, 0)]
    hold(not wrong, "slow", f"{len(wrong)} jobs are charged: {wrong[:3]}")
    terms = {event["epoch"] for event in history.named("dispatcher.term_begun")}
    hold(len(terms) == 1, "slow", f"the leader lost its store: epochs {terms}")
    hold(all(node.alive for node in nodes.nodes.values()), "slow", "a node ended")
    tell(
        f"{kind} with a round trip of {ROUND_TRIP_S:g} s: a push took {push_s:.1f} s, {jobs} jobs of 50 ms on "
        f"{2 * SLOTS} slots {took_s:.1f} s; the same leader, no session ended, each ran once"
    )


@on_servers("mariadb")
def test_a_leader_that_is_elected_over_a_slow_connection_assigns_jobs(fleet, kind):
    """The campaign and the start of the term together take nearly all of the first lease."""
    nodes = fleet(kind=kind, proxied=True, slots=SLOTS, lease_ttl_s=LEASE_TTL_S, session_ttl_s=2 * LEASE_TTL_S)
    nodes.start_all("n1", "n2")
    old, old_epoch = nodes.leader_and_epoch()
    nodes.store.proxy.delay_s = ROUND_TRIP_S / 2
    old.popen.send_signal(signal.SIGTERM)
    hold(within(lambda: nodes.queue.store.fence().epoch > old_epoch, 30), "slow", "no other node leads")
    ids = nodes.queue.push_many(faultjobs.work.bind(0.05) for _ in range(12))
    hold(nodes.settle(40), "slow", f"not everything ended: {nodes.file.states()}")
    nodes.store.proxy.delay_s = 0.0
    history = nodes.history()
    history.check_finished("slow", ids)
    lost = [event["reason"] for event in history.named("elector.stepped_down") if event["node"] != old.name]
    # A renewal that must wait for a new connection can cost the first term. The connections stay for the next.
    hold(len(lost) <= 1, "slow", f"the new leader stepped down again: {lost}")
