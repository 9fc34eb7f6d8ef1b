"""A heartbeat takes the node's status along, but never depends on it."""

from types import SimpleNamespace
from unittest.mock import Mock

import pykka
import pytest

from callboard.actors.admin.node_status import StatusWriter
from callboard.core.cluster.envelope import ClusterKeys
from callboard.core.errors import StoreError
from callboard.core.messages import NodeStatus
from callboard.testing import FakeClock

STATUS = NodeStatus("n", "boot", 1, leading=False, epoch=0, session=1, actors={}, pools=(), running=())


class Node:
    """A writer without threads. Its first heartbeat, which subscribes to requests, has been sent."""

    def __init__(self):
        self.clock = FakeClock()
        config = SimpleNamespace(session_ttl_s=10.0, cluster_in_store=True)
        parts = Mock(config=config, led=set(), keys=ClusterKeys())
        parts.store.read_entries.return_value.entries = ((),)
        self.write = parts.store.apply_changes
        self.ask = parts.directory.ref.return_value.ask
        self.ask.return_value = STATUS
        thread = SimpleNamespace(run=lambda call: call())
        self.writer = StatusWriter(Mock(parts=parts, now=self.clock.boot_s, io_thread=lambda _: thread))
        assert self.beat() == ["apart"]

    def beat(self, *, fails=False):
        """Return how the status was sent."""
        self.clock.advance(2.5)
        self.write.reset_mock()
        status = self.writer.for_heartbeat(1)
        if not fails:
            self.writer.heartbeat_sent(1, with_status_at_s=status and self.clock.boot_s())
        return ["along"] * bool(status) + ["apart"] * self.write.call_count


@pytest.fixture
def node():
    return Node()


def test_a_busy_dispatcher_is_awaited_only_after_the_heartbeat(node):
    node.ask.side_effect = [STATUS, pykka.Timeout(), STATUS, STATUS]
    assert [node.beat() for _ in range(3)] == [["along"], ["apart"], ["along"]]
    assert node.ask.call_args.kwargs["timeout"] <= 0.02


def test_after_a_failure_heartbeats_go_alone_until_the_status_can_be_written(node):
    assert [node.beat(fails=True), node.beat(fails=True)] == [["along"], []]
    node.write.side_effect = [StoreError("damaged"), StoreError("damaged"), None]
    assert [node.beat() for _ in range(4)] == [["apart"]] * 3 + [["along"]]
