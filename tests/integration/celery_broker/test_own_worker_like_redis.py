"""One table of scenarios for `celery worker`, on Redis and on callboard. Each returns what ran and what results say."""

from __future__ import annotations

import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from urllib.parse import urlsplit

import pytest
import servers
from brokerkit import WAIT_S, Project
from kit import eventually
from ownworkerkit import own_worker
from servers.proxy import Proxy, through

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]  # a cut of 30 s, and four workers to start
REPLY = f"destination=['w1@shop'], reply=True, timeout={WAIT_S}"
LINKS = "link=note.si('ship'), link_error=note.si('refund')"
CUT_S = 30
TASKS = """
import ctypes
from celery.worker.control import control_command

@app.task(name="one_class", throws=KeyError)
def one_class():
    raise KeyError

@app.task(name="block")
def block():
    record("blocked")
    ctypes.PyDLL(None).sleep(600)

@control_command()
def consume(state, on):
    tasks = state.consumer.task_consumer
    state.consumer.call_soon(lambda: (tasks.consume() if on else tasks.cancel(), record(f"consumes {on}")))
"""


class Shop(Project):
    def __init__(self, folder, broker, pool):
        super().__init__(folder, lock="broker-addons")
        self.broker, self.pool = broker, pool
        self.append(TASKS)
        self.configure(worker_prefetch_multiplier=1, broker_transport_options={"queue_order_strategy": "priority"})

    def use(self, url):
        self.url = url
        names = ["CALLBOARD_STORE"] if self.broker == "callboard" else ["CELERY_BROKER_URL", "CELERY_RESULT_BACKEND"]
        self.env |= dict.fromkeys(names, url)

    def own_worker(self, queues, concurrency, name):
        flags = "--without-mingle", "--without-gossip"
        return own_worker(self, "-P", self.pool, "-Q", queues, "-c", str(concurrency), *flags, name=name)

    def outcomes(self, expression):
        return self(f"[outcome(one) for one in {expression}]")

    def ran(self, *lines):
        """Return these lines of the ledger, once the default queue is through."""
        self("outcome(now.delay())")
        return [line for line in self.ledger if line in lines]

    @contextmanager
    def paused(self):
        self("app.control.broadcast('consume', {'on': False})")
        self.wait_line("consumes False")
        time.sleep(1.5)  # Redis's last BRPOP would still take a task, and nothing reports its end
        yield
        self("app.control.broadcast('consume', {'on': True})")


def links(shop):
    outcomes = shop.outcomes(f"[add.apply_async([1, 2], {LINKS}), own_timeout.apply_async({LINKS})]")
    shop.wait_line("refund")
    return outcomes, shop.ran("ship", "refund")


def canvas(shop):
    return shop.outcomes("[(add.s(1, 2) | add.s(3))(), chord([add.s(1, 1), flaky.s(2)], note.s())()]")


def requeue_expiry_and_countdown(shop):
    return shop.outcomes("[rejects.delay(), now.apply_async(expires=-1), add.apply_async([1, 1], countdown=0.1)]")


def throws_one_class(shop):
    return shop.outcomes("[one_class.delay(), one_class.delay(), add.delay(1, 1)]")


def time_limit(shop):
    return shop.outcomes("[limited.delay('never'), add.delay(1, 1)]")


def terminate(shop):
    task_id = shop("early.delay('endless')")
    shop.wait_line("endless")
    shop(f"app.control.revoke({task_id!r}, terminate=True)")
    return shop.outcomes(f"[{task_id!r}, add.delay(1, 1)]")


def queues_come_and_go(shop):
    shop("[app.control.add_consumer(f'q{n}') for n in range(5)]")
    outcomes = shop.outcomes("[note.apply_async([n], queue=f'q{n}') for n in range(5)]")
    shop("[app.control.cancel_consumer(f'q{n}') for n in range(5)]")
    served = f"len(app.control.broadcast('active_queues', {REPLY})[0]['w1@shop'])"
    eventually(lambda: shop(served) == 3, WAIT_S, "the queues are cancelled")
    shop("[outcome(now.delay()), note.apply_async(['unserved'], queue='q0')]")
    return outcomes, shop.ran("unserved")


def order_of(shop, *tasks):
    with shop.paused():
        ids = shop(f"[note.apply_async([text], queue=queue, priority=rank) for text, queue, rank in {tasks}]")
    shop.outcomes(ids)
    return "".join(shop.ran(*"abc"))


def order_of_queues(shop):
    return order_of(shop, *[("c", "celery", 0), ("b", "bulk", 0), ("a", "urgent", 0)] * 3)


def priorities_in_a_queue(shop):
    return order_of(shop, *[("c", "bulk", 9), ("a", "bulk", None), ("b", "bulk", 3)] * 2)


def priority_before_queue(shop):
    return order_of(shop, *[("b", "urgent", 9), ("a", "bulk", 0)] * 3)


def hostname_of_a_scheduled_task(shop):
    shop("now.apply_async(countdown=900)")
    (task,) = eventually(lambda: shop(f"app.control.broadcast('scheduled', {REPLY})")[0]["w1@shop"], WAIT_S, "it waits")
    return task["request"]["hostname"]


def blocked_worker(shop):
    with shop.own_worker("blocked,bulk", 4, "w2@shop") as worker:
        shop("block.apply_async(queue='blocked')")
        shop.wait_line("blocked")
        if shop.pool == "prefork":
            worker.send_signal(signal.SIGSTOP)
        time.sleep(1.5)  # see `paused`
        outcomes = shop.outcomes("[note.apply_async(['a'], queue='bulk') for _ in range(8)]")
        worker.kill_all()
    return "".join(outcomes), "".join(shop.ran("a"))


def cut_of_the_network(shop):
    url = shop.url
    with closing(Proxy(urlsplit(url).port)) as proxy:
        shop.use(through(url, proxy.port))
        with shop.own_worker("cut", 2, "w3@shop"):
            shop.use(url)
            ids = shop(f"[task.apply_async(['cut'], queue='cut', {LINKS}) for task in (early, late)]")
            shop.wait_line("cut", 2)
            proxy.cut()
            time.sleep(CUT_S)
            proxy.heal()
            shop.release("cut")
            return shop.outcomes(ids), shop.ran("cut", "ship", "refund")


SCENARIOS = {
    links: ([3, "Timeout"], ["ship", "refund"]),
    canvas: [6, [2, 2]],
    requeue_expiry_and_countdown: ["redelivered", "TaskRevokedError", 2],
    throws_one_class: ["KeyError", "KeyError", 2],
    time_limit: ["TimeLimitExceeded", 2],
    terminate: ["TaskRevokedError", 2],
    queues_come_and_go: ([0, 1, 2, 3, 4], []),
    order_of_queues: "aaabbbccc",
    priorities_in_a_queue: "aabbcc",
    priority_before_queue: "aaabbb",
    hostname_of_a_scheduled_task: "w1@shop",
    blocked_worker: ("a" * 8, "a" * 8),
    cut_of_the_network: (["cut", "cut"], ["cut", "cut", "ship", "ship"]),
}


@contextmanager
def running(folder, broker, pool):
    with servers.redis() as server, Shop(folder, broker, pool) as shop:
        shop.use(server.url)
        with shop.own_worker("urgent,bulk,celery", 1, "w1@shop"):
            shop("outcome(now.delay())")
            yield shop


@pytest.fixture(scope="module", params=["prefork", "gevent"])
def shops(request, tmp_path_factory):
    with (
        running(tmp_path_factory.mktemp("peer"), "redis", request.param) as peer,
        running(tmp_path_factory.mktemp("own"), "callboard", request.param) as own,
    ):
        yield {"redis": peer, "callboard": own}


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_both_brokers_agree(shops, scenario):
    for shop in shops.values():
        (shop.folder / "ledger").write_text("")
    with ThreadPoolExecutor() as threads:
        seen = dict(zip(shops, threads.map(scenario, shops.values()), strict=True))
    assert seen == dict.fromkeys(shops, SCENARIOS[scenario])
