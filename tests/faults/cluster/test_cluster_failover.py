"""Real processes elect through a file or a server: kill -9 and SIGSTOP of the leader; no queue on top."""

import itertools
import os
import random
import signal
import time
from collections import Counter
from contextlib import ExitStack, contextmanager

import commandhost
import faultkit
import pytest
import servers
from kit import eventually, state_of, stop_outside_locks

TTL_S = 1.0
WAIT_S = 30.0
LASTING = 100
"""The number of actions that proves a term was renewed."""
KILLS, PAUSES = (30, 20) if faultkit.FULL else (1, 1)
SEED = int(os.environ.get("CALLBOARD_TEST_SEED", "0")) or random.SystemRandom().randrange(1, 2**32)

pytestmark = [pytest.mark.faults, pytest.mark.timeout(600 if faultkit.FULL else 120), pytest.mark.slow]


class Nodes:
    """Processes, and what each of them did."""

    def __init__(self, folder, address, mutant=(), server=None) -> None:
        self.server = server
        self.folder = folder
        self.address = address
        self.mutant = mutant
        self.started = 0
        self.running = {}
        self._operations = []
        self._read = Counter()  # bytes of each node's log

    def start(self):
        name = f"node-{self.started}"
        self.started += 1
        args = (self.address, name, str(TTL_S), str(self.log(name)), *self.mutant)
        with (self.folder / f"{name}.err").open("w") as output:  # what to read when a test fails
            self.running[name] = commandhost.start(
                "standalone_elector", args, self.folder, dict(os.environ), out=output, err=output
            )

    def log(self, name):
        return self.folder / f"{name}.log"

    def operations(self):
        """All acts so far: (term, at, node), by time."""
        for name in (f"node-{n}" for n in range(self.started)):
            if self.log(name).exists():
                with self.log(name).open("rb") as log:
                    log.seek(self._read[name])
                    whole = log.read().rpartition(b"\n")[0]
                self._read[name] += len(whole) + bool(whole)
                self._operations += [(int(term), float(at), name) for term, at in map(bytes.split, whole.splitlines())]
        self._operations.sort(key=lambda operation: operation[1])
        return self._operations

    def leader(self):
        """The newest term and its node, once it has lasted: on a busy machine the first ones may not."""

        def lasting():
            term = max((operation[0] for operation in self.operations()), default=0)
            names = [name for number, _, name in self._operations if number == term]
            return (term, names[0]) if len(names) >= LASTING else None

        with self.diagnostics():
            return eventually(lasting, WAIT_S, "a term lasts")

    def leader_after(self, term):
        """The first act of a term above `term`."""
        with self.diagnostics():
            return eventually(
                lambda: next((operation for operation in self.operations() if operation[0] > term), None),
                WAIT_S,
                "a later term",
            )

    @contextmanager
    def diagnostics(self):
        """Have a failure show how each node is, its last act, and the last lines that it and the server wrote."""
        try:
            yield
        except AssertionError as error:
            last = {node: (term, at) for term, at, node in self.operations()}
            error.add_note(f"at {boot_s():.2f}")
            if self.server:
                wrote = self.server.log.read_text(errors="replace")[-2_000:]
                error.add_note(f"server: {state_of(self.server.pid)}, at {time.strftime('%H:%M:%S')}\n{wrote}")
            for name, process in self.running.items():
                wrote = (self.folder / f"{name}.err").read_text()[-2_000:]
                error.add_note(f"{name}: {state_of(process.pid) or process.poll()}, last act {last.get(name)}\n{wrote}")
            raise

    def stop(self):
        for process in self.running.values():
            process.send_signal(signal.SIGCONT)
            process.kill()
            process.wait(WAIT_S)


KINDS = ("sqlite", "postgresql", "mariadb", "mysql", "etcd", "consul", "zookeeper")


@contextmanager
def electing(kind, folder, *mutant):
    """Three nodes that elect through a file, or a server of their own."""
    with ExitStack() as cleanup:
        server = cleanup.enter_context(getattr(servers, kind)()) if kind != "sqlite" else None
        nodes = Nodes(folder, server.url if server else str(folder / "cluster.db"), mutant, server)
        cleanup.callback(nodes.stop)
        for _ in range(3):
            nodes.start()
        yield nodes


@pytest.fixture(scope="module", params=KINDS)
def nodes(request, tmp_path_factory):
    """Those of one kind, for all tests without a mutant."""
    with electing(request.param, tmp_path_factory.mktemp(request.param)) as made:
        yield made


def boot_s():
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def check(operations):
    """Terms never fall, each has one node, and no action of one comes after the next has begun."""
    assert len(operations) > 100
    fell = [(one, two) for (one, *_), (two, *_) in itertools.pairwise(operations) if two < one]
    assert not fell, f"an older term acted after a newer one: {fell[:5]}"
    by_term = {}
    for term, _, node in operations:
        assert by_term.setdefault(term, node) == node, f"term {term} has two nodes"


def test_killed_leader_is_replaced_within_the_ttl_and_a_second(nodes):
    waits = []
    for _ in range(KILLS):
        term, name = nodes.leader()
        killed_s = boot_s()
        nodes.running.pop(name).kill()
        nodes.start()
        _, at_s, _ = nodes.leader_after(term)
        waits.append(at_s - killed_s)
    kind = nodes.address.partition(":")[0] if ":" in nodes.address else "sqlite"
    faultkit.tell(f"{kind}: leader killed to the next one's first act, s: {[round(wait, 2) for wait in waits]}")
    check(nodes.operations())
    assert max(waits) < TTL_S + 1.0


def stop_leaders(nodes, rounds):
    """SIGSTOP the leader for 1.5 to 3 ttl, again and again; what was acted in the end."""
    print(f"seed {SEED}")  # noqa: T201 - shown when the test fails, to run the same again
    chance = random.Random(SEED)
    for _ in range(rounds):
        term, name = nodes.leader()
        process = nodes.running[name]
        stop_outside_locks(process.pid)
        resume_s = boot_s() + TTL_S * chance.uniform(1.5, 3.0)
        nodes.leader_after(term)
        eventually(lambda: boot_s() >= resume_s, WAIT_S, "the pause is over")  # noqa: B023 - used at once
        process.send_signal(signal.SIGCONT)
    nodes.leader()
    return nodes.operations()


def test_leader_stopped_past_its_ttl_does_nothing_on_resuming(nodes):
    check(stop_leaders(nodes, PAUSES))


@pytest.mark.parametrize("kind", KINDS if faultkit.FULL else KINDS[:1])
def test_leader_that_never_doubts_its_term_is_caught(kind, tmp_path):
    with (
        electing(kind, tmp_path, "trustful") as nodes,
        pytest.raises(AssertionError, match="an older term acted after a newer one"),
    ):
        check(stop_leaders(nodes, 2))
