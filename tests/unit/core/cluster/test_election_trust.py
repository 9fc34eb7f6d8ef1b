"""G5: a leader stops before its lease can expire, however late renewals and answers come. Three nodes, one lease."""

import heapq
import itertools
import os
import random
from dataclasses import dataclass, field

import pytest

from callboard.core.cluster import election as el
from callboard.core.cluster.election import _Step
from callboard.core.messages import (
    Campaign,
    ElectionTick,
    Lead,
    Progress,
    Renew,
    Resign,
    StepDown,
    Trust,
)
from callboard.core.records import Term

TTL_S = 10.0
SEED = int(os.environ.get("CALLBOARD_TEST_SEED", "0")) or random.SystemRandom().randrange(1, 2**32)


class Violation(AssertionError):
    """The promise was broken."""


@dataclass
class LeaseServer:
    """A model of a cluster backend, in true time."""

    number: int = 0
    term: Term | None = None
    ends_s: float = 0.0

    def campaign(self, owner, now_s):
        if self.term is not None and now_s < self.ends_s:
            return None
        self.number += 1
        self.term, self.ends_s = Term(self.number, owner, TTL_S, f"h{self.number}"), now_s + TTL_S
        return self.term

    def renew(self, term, now_s):
        if self.term != term or now_s >= self.ends_s:
            return False
        self.ends_s = now_s + TTL_S
        return True

    def resign(self, term):
        if self.term == term:
            self.term = None


@dataclass
class Node:
    """One elector and the dispatcher beside it, which acts whenever its trust lets it."""

    state: el.Election
    progress: int = 0
    term: Term | None = None
    trust_s: float = 0.0
    proven_s: float = 0.0
    starts: dict[int, float] = field(default_factory=dict)

    def is_acting(self, now_s):
        return self.term is not None and now_s < self.trust_s


class World:
    """Time, messages in flight, and the checks."""

    def __init__(self, seed) -> None:
        self.random = random.Random(seed)
        self.now_s = 0.0
        self.server = LeaseServer()
        self.nodes = [Node(el.start(f"boot-{n}", TTL_S, spare_renewals=n % 2)) for n in range(3)]
        self.queue = []
        self.order = itertools.count()
        self.steps = self.leader_operations = self.late_replies = 0
        for node in self.nodes:
            self.at(0.0, lambda node=node: self.deliver(node, ElectionTick()))
            self.at(0.0, lambda node=node: self.dispatch(node))

    def at(self, at_s, call):
        heapq.heappush(self.queue, (at_s, next(self.order), call))

    def run(self, steps):
        while self.steps < steps:
            self.now_s, _, call = heapq.heappop(self.queue)
            call()

    def dispatch(self, node):
        """The dispatcher's loop: it acts, reports progress, and now and then stands still for up to 3 ttl."""
        node.progress += 1
        self.deliver(node, Progress())
        stall_s = self.random.uniform(0, 3 * TTL_S) if self.random.random() < 0.02 else self.random.uniform(0.1, 1.0)
        self.at(self.now_s + stall_s, lambda: self.dispatch(node))

    def deliver(self, node, event):
        self.steps += 1
        if self.random.random() < 0.02:
            for other in self.nodes:
                self.check(other)
        node.state, actions = el.step(node.state, event, self.now_s, self.random.random())
        for action in actions:
            self.perform(node, action)
        for other in self.nodes:
            self.check(other)

    def perform(self, node, action):
        match action:
            case el.WakeAt(at_s):
                self.at(at_s, lambda: self.deliver(node, ElectionTick()))
            case Lead(term, until_s):
                node.term, node.trust_s = term, until_s
            case Trust(_, until_s):
                node.trust_s = until_s
            case StepDown():
                node.term = None
            case Campaign() | Renew() | Resign():
                node.starts[action.attempt] = self.now_s
                self.send(node, action)

    def delay_s(self):
        """Mostly quick; often late, by 0 to 3 ttl."""
        return self.random.uniform(0, 3 * TTL_S) if self.random.random() < 0.3 else self.random.uniform(0, 0.05)

    def send(self, node, action):
        there_s = self.now_s + self.delay_s()
        self.at(there_s, lambda: self.execute(node, action))

    def execute(self, node, action):
        lost = self.random.random() < 0.05
        match action:
            case Campaign():
                result = self.server.campaign(node.state.owner, self.now_s)
            case Renew(_, term):
                result = self.server.renew(term, self.now_s)
            case Resign(_, term):
                result = self.server.resign(term)
        answer = el.answer_to(action, TimeoutError() if lost else result)
        if self.random.random() >= 0.02:  # else: no reply ever
            self.at(self.now_s + self.delay_s(), lambda: self.reply(node, answer))

    def reply(self, node, event):
        start_s = node.starts[event.attempt]
        if getattr(event, "term", None) or getattr(event, "kept", False):
            self.late_replies += self.now_s >= start_s + TTL_S - el.margin_s(TTL_S)
            node.proven_s = max(node.proven_s, start_s + TTL_S - el.margin_s(TTL_S))
        self.deliver(node, event)

    def check(self, node):
        if not node.is_acting(self.now_s):
            return
        self.leader_operations += 1
        if self.now_s >= node.proven_s:
            raise Violation(f"acted at {self.now_s:.3f} s, beyond attempt start + ttl - margin {node.proven_s:.3f} s")
        if self.server.term != node.term or self.now_s >= self.server.ends_s:
            raise Violation(f"acted at {self.now_s:.3f} s in {node.term}, while the lease is {self.server}")
        others = sum(other.is_acting(self.now_s) for other in self.nodes)
        if others != 1:
            raise Violation(f"{others} nodes act at {self.now_s:.3f} s")


@pytest.mark.slow
def test_no_leader_outlasts_attempt_start_plus_ttl_less_margin_over_100_000_steps():
    print(f"seed {SEED}")  # noqa: T201 - shown when the test fails, to run the same again
    world = World(SEED)
    world.run(100_000)
    assert world.server.number > 100, "too few elections to say anything"
    assert world.late_replies > 100, "the fault never bit: no answer was late"
    assert world.leader_operations > 10_000


def test_the_simulation_catches_trust_that_counts_from_the_reply(monkeypatch):
    monkeypatch.setattr(_Step, "_started_s", lambda self: self.now_s)
    with pytest.raises(Violation):
        World(1).run(100_000)


def test_the_simulation_catches_a_late_win_that_is_used(monkeypatch):
    monkeypatch.setattr(_Step, "answers", lambda self, _attempt, role: self.state.role is role)
    with pytest.raises(Violation):
        World(1).run(100_000)


def test_the_simulation_catches_a_leader_that_forgets_to_watch_its_trust(monkeypatch):
    monkeypatch.setattr(el, "trusted_until", lambda started_s, ttl_s: started_s + 1_000 * ttl_s)
    with pytest.raises(Violation):
        World(1).run(100_000)
