"""G4 where the Redis of the election loses its last terms, as a replica that takes over may: no old leader acts."""

from contextlib import closing

import pytest
import redis
from faultacts import WAIT_S, caught_assigning, check_one_leader, first_assign, read_operations, refused
from faulthistory import bit, hold
from faultkit import FULL, MARGIN_S, Load, boot_s, tell, within
from kit import eventually

TTL_S = 1.0
BOUND_S = 2 * 1.5 * TTL_S + MARGIN_S
"""One number is given again. If its leader's two actors both adopt it, there is another election within 1.5 ttl."""

pytestmark = [pytest.mark.faults, pytest.mark.timeout(300 if FULL else 120), pytest.mark.slow]


class Copy:
    """All keys of a server, as they were."""

    def __init__(self, url) -> None:
        self._client = redis.Redis.from_url(url, protocol=2)
        self._kept = {
            key: (value, max(0, self._client.pttl(key)))
            for key in self._client.keys("*")
            if (value := self._client.dump(key))
        }

    def come_back(self):
        """Put them in the place of what there is, at once; its subscribers notice nothing."""
        with self._client.pipeline(transaction=True) as together:
            together.flushdb()
            for key, (value, ttl_ms) in self._kept.items():
                together.restore(key, ttl_ms, value)
            together.execute()

    def close(self):
        self._client.close()


def check(nodes, load):
    """Check the final invariants, and return the number of terms that the store refused at first."""
    hold(nodes.settle(20), "G2", "not everything ended")
    history, operations = nodes.history(), read_operations(nodes.folder)
    check_one_leader(operations)
    history.check_finished("G2", load.ids)
    history.check_ran("G3")
    history.check_once("G3")
    history.check_charges("G3")
    bit(
        [operation for operation in refused(operations) if operation.name != "survey"],
        "no act of an old epoch reached the store",
    )
    again = history.named("cluster.restored")
    bit(again, "Redis gave no number again")
    return len(again)


def test_a_redis_that_lost_its_last_term_brings_no_old_leader_back(fleet):
    """On a Redis of its own: a search among others' keys would keep the leader stopped until its session is over."""
    nodes = fleet(
        "leader_operations", cluster="redis", cluster_options={"own": True}, lease_ttl_s=TTL_S, session_ttl_s=10.0
    )
    nodes.start_all("n1", "n2", "n3")
    copy = Copy(nodes.cluster.server.url)
    with closing(copy), Load(nodes) as load:
        nodes.move(nodes.leader())
        old, epoch = eventually(lambda: caught_assigning(nodes), WAIT_S, "a leader to stop")
        bit(epoch > 1, "Redis has no term to lose")
        old.stop()
        lost_s = boot_s()
        copy.come_back()
        found = within(lambda: first_assign(read_operations(nodes.folder), lost_s, epoch + 1), BOUND_S)
        hold(found, "G4", f"nobody assigns in a new epoch within {BOUND_S:g} s")
        took_s = first_assign(read_operations(nodes.folder), lost_s, epoch + 1).answered_s - lost_s
        old.resume()
        (nodes.folder / f"hold-{old.label}").unlink()
        eventually(
            lambda: any(operation.label == old.label for operation in refused(read_operations(nodes.folder))),
            WAIT_S,
            "what was under way comes out",
        )
    times = check(nodes, load)
    tell(
        f"G4: a Redis that lost its last terms while the leader stood still, ttl {TTL_S:g} s: {times} terms refused "
        f"by the store at first, the next leader assigned after {took_s:.2f} s; {len(load.ids)} jobs, each once"
    )
