"""No finished call of a model or tool is made again, while nodes, the leader and the store are killed -9."""

from collections import Counter

import agentjobs
import agentkit
import pytest
from faulthistory import bit, hold
from faultkit import FULL, tell
from kit import eventually

pytestmark = [pytest.mark.faults, pytest.mark.timeout(900), pytest.mark.slow]

PROMISE = "G17"
CHATS = range(12 if FULL else 4)
WAIT_S = 300.0
HELD = SECOND, THIRD = "model go 2", "model go 3"
ANSWER = "All done: look_up 1, look_up 2, refund 1"


def calls_of(nodes, chat):
    log = nodes.folder / f"calls-{chat}"
    return Counter(log.read_text().splitlines() if log.exists() else ())


def all_are_in(nodes, call):
    eventually(lambda: all(calls_of(nodes, chat)[call] for chat in CHATS), WAIT_S, f"all are in {call}")


def first(queue, job_id, key):
    return next(piece.value[key] for piece in queue.stream(job_id, timeout=WAIT_S) if key in (piece.value or ()))


@pytest.mark.parametrize("kind", ["postgresql", "redis"])
def test_no_finished_call_is_made_again(fleet, kind):
    nodes = fleet(kind=kind, slots=len(CHATS) // 2, app="agentjobs", lease_ttl_s=5.0, session_ttl_s=15.0)
    (nodes.folder / "import-path").write_text("\n".join(agentkit.import_path()))
    for call in HELD:
        (nodes.folder / call).touch()
    nodes.start_all("n1", "n2")
    queue = nodes.queue
    ids = [queue.push(agentjobs.talk.bind(chat)) for chat in CHATS]

    all_are_in(nodes, SECOND)  # the leader dies within a call, and the other node's calls return to a dead store
    nodes.kill(nodes.leader())
    nodes.store.server.kill()
    (nodes.folder / SECOND).unlink()
    nodes.store.server.start()
    nodes.start("n3")
    events = [first(queue, job_id, "approve") for job_id in ids]
    asked = [calls_of(nodes, chat) for chat in CHATS]
    lost = [sum(run.end.startswith("lose") for run in queue.store.job(job_id).history) for job_id in ids]
    hold([calls[SECOND] - 1 for calls in asked] == lost, PROMISE, f"runs lost: {lost}; calls: {asked}")
    bit(0 in lost, "no call outlived the store")

    for job_id, event in zip(ids, events, strict=True):
        queue.send(job_id, event)
    all_are_in(nodes, THIRD)  # everything dies in the middle of the answers
    for job_id in ids:
        first(queue, job_id, "text")
    for node in [node for node in nodes.nodes.values() if node.alive]:
        nodes.kill(node)
    nodes.store.server.kill()
    nodes.store.server.start()
    nodes.start("n4")
    (nodes.folder / THIRD).unlink()

    hold(queue.results(ids, timeout=WAIT_S) == [ANSWER] * len(ids), PROMISE, "an answer is wrong")
    for chat, job_id in enumerate(ids):
        once = dict.fromkeys(("model go 1", "look_up 1", "look_up 2", "refund 1"), 1)
        calls, kept = calls_of(nodes, chat), []
        hold(calls == {**once, SECOND: asked[chat][SECOND], THIRD: 2}, PROMISE, f"chat {chat} made {calls}")
        for piece in queue.stream(job_id, timeout=0):
            kept = [one for one in kept if one.step != piece.step] if piece.rollback else [*kept, piece]
        hold("".join(one.value.get("text", "?") for one in kept) == f"??{ANSWER}", PROMISE, f"a reader has {kept}")
    tell(
        f"{PROMISE} on {kind}: {len(ids)} agents, 3 nodes killed and the store twice: only the "
        f"{len(ids) + sum(lost)} calls that were cut off were made again"
    )
