"""Accounts see each of their transfers once and in order, while nodes, leaders and the store are killed -9."""

import faultaccounts
import pytest
from faulthistory import bit, hold, read_evidence
from faultkit import FULL, tell
from kit import eventually

from callboard import StoreUnavailable
from callboard.pushes.job_template import new_job_ids

pytestmark = [pytest.mark.faults, pytest.mark.timeout(1_200 if FULL else 180), pytest.mark.slow]

PROMISE = "entities"
FAULTS = ("node", "store", "leader") * (2 if FULL else 1)
WAIT_S = 600.0 if FULL else 90.0


def restart_store(nodes):
    def answers():
        try:
            return nodes.queue.store.store_now_ms()
        except StoreUnavailable:
            return 0

    nodes.store.server.kill()
    nodes.store.server.start()
    eventually(answers, WAIT_S, "the store is back")


@pytest.mark.parametrize("kind", ["postgresql", "redis"])
@pytest.mark.parametrize(("accounts", "each"), [(100, 100), (1, 1_500)] if FULL else [(2, 150)])
def test_transfers_keep_their_order_and_count_once_whoever_dies(fleet, kind, accounts, each):
    """With few accounts the transfers go in batches."""
    nodes = fleet(kind=kind, slots=4, app="faultaccounts", lease_ttl_s=3.0, session_ttl_s=6.0)
    nodes.start_all("n1", "n2", "n3")
    pushed, under_way = {}, 0
    for at, fault in enumerate(FAULTS):
        part = [
            (account, number)
            for number in range(at * each // len(FAULTS), (at + 1) * each // len(FAULTS))
            for account in range(accounts)
        ]
        ids = nodes.chance.sample(new_job_ids(len(part)), len(part))  # generated, so the state is passed to followers
        pushed |= zip(ids, part, strict=True)
        nodes.queue.push_many([faultaccounts.transfer.bind(*one) for one in part], ids=ids)
        eventually(lambda part=part: nodes.file.unfinished() < 0.7 * len(part), WAIT_S, "some of them are done")
        leader = nodes.leader()
        under_way += nodes.file.unfinished() > 0
        if fault == "store":
            restart_store(nodes)
            continue
        node = nodes.chance.choice([one for one in nodes.nodes.values() if (one is leader) == (fault == "leader")])
        nodes.kill(node)
        del nodes.nodes[node.name]
        nodes.start(f"{node.name}x")
    hold(nodes.settle(WAIT_S), PROMISE, f"not everything ended: {nodes.file.states()}")
    runs = sorted(read_evidence(nodes.folder), key=lambda run: run.start_s)
    for account in range(accounts):
        state = nodes.queue.state(f"account:{account}")
        hold(state == {"sum": sum(range(each)), "seen": list(range(each))}, PROMISE, f"account {account} has {state}")
        started = [pushed[run.job][1] for run in runs if pushed[run.job][0] == account]
        hold(started == sorted(started), PROMISE, f"the transfers of account {account} started as {started}")
    tell(
        f"{kind}: {len(pushed)} transfers to {accounts} accounts in {len(runs)} runs, {under_way} of {len(FAULTS)} "
        "kills of nodes, leaders and the store while they ran: all in order, and counted once"
    )
    bit(under_way, "all transfers had ended before each fault")
