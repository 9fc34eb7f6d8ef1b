"""A node's endpoints for orchestrators and monitoring: probes, numbers, the scale; read by a real Prometheus."""

from __future__ import annotations

import http.client
import json
import os
import re
import signal
import socket
import threading
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import servers
from browser import board
from clikit import Place
from kit import ROOT, eventually, hours_from
from prometheus_client.parser import text_string_to_metric_families

import callboard
from callboard import testing
from callboard.client import Client
from callboard.core.errors import InvalidArgument
from callboard.runtime import scrapes
from callboard.runtime.listener import address_of
from callboard.runtime.metrics import of_cluster
from callboard.web.monitor import ClusterMonitor

EXAMPLES = ROOT / "examples" / "monitoring"
HOSTILE = 'a"b\\n# <script>{x="1"} 9'
REASONS = ("slot", "limit", "node", "step")


@callboard.job(name="monitor.fails", max_attempts=1)
def fails():
    raise ValueError("no")


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


def ask(port, path, **headers):
    """Status and text of an answer."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        connection.request("GET", path, headers=headers)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    finally:
        connection.close()


def samples(port):
    """Values by name and labels."""
    status, text = ask(port, "/metrics")
    assert status == 200
    return {
        (sample.name, *sorted(set(sample.labels.values()))): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def all_are_counted(seen):
    """The node counts an end when it happens, and the store has it a moment later."""
    return seen["callboard_job_wait_seconds_count", "default"] == 4 and seen["callboard_jobs", "default", "failed"]


def port_of(node):
    return node.wait_event("node.monitored")["port"]


@pytest.mark.slow
def test_node_exports_its_own_work_and_the_leader_exports_totals(place):
    with place.node("--monitor", "0", "--node-id", "one") as node:
        node.wait_event("dispatcher.term_begun")
        port = port_of(node)
        assert ask(port, "/live") == (200, "it lives\n")
        eventually(lambda: ask(port, "/ready") == (200, "it takes jobs\n"), 30.0, "a worker process is ready")
        fresh = eventually(lambda: ("callboard_slots", "default") in (seen := samples(port)) and seen, 20.0, "a pool")
        for key in (
            ("callboard_jobs_ended_total", "boom", "default", "failed"),
            ("callboard_jobs", "default", "ready"),
            ("callboard_job_duration_seconds_count", "boom", "default"),
            ("callboard_job_wait_seconds_count", "default"),
            ("callboard_jobs_waiting", "default", "limit"),
        ):
            assert fresh[key] == 0, "it is there before the first job"
        for number in range(3):
            place.push("send_email", "--arg", f"to={number}", "--queue", "default")
        place.push("boom", "--queue", "default")
        found = eventually(lambda: all_are_counted(seen := samples(port)) and seen, 20.0, "they are counted")
        assert found["callboard_jobs_ended_total", "boom", "default", "failed"] == 1
        assert found["callboard_jobs_ended_total", "completed", "default", "send_email"] == 3
        assert found["callboard_job_duration_seconds_count", "default", "send_email"] == 3
        assert found["callboard_job_wait_seconds_count", "default"] == 4
        assert found["callboard_job_wait_seconds_sum", "default"] < 60
        assert found["callboard_jobs", "default", "failed"] == 1
        assert (found["callboard_node_leads",], found["callboard_nodes",]) == (1, 1)
        with place.node("--monitor", "0", "--node-id", "two") as other:
            metrics = samples(port_of(other))
            assert metrics["callboard_node_leads",] == 0
            assert not [key for key in metrics if key[0] in {"callboard_jobs", "callboard_nodes", "callboard_slots"}]


def job_metrics(port):
    return {key: value for key, value in samples(port).items() if key[0] in {"callboard_jobs", "callboard_node_leads"}}


@pytest.mark.slow
def test_dashboard_exports_cluster_metrics_while_the_leader_does_not(place):
    place.push("boom", "--queue", "waits")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with board(place, "--monitor", str(port)):
        assert job_metrics(port)["callboard_jobs", "ready", "waits"] == 1
        assert job_metrics(port)["callboard_node_leads",] == 0
        assert json.loads(ask(port, "/scale?queue=waits")[1]) == {"jobs": 1}
        assert (ask(port, "/live")[0], ask(port, "/ready")[0], ask(port, "/")[0]) == (200, 200, 404)
        with place.node("--monitor", "0") as node:
            node.wait_event("dispatcher.term_begun")
            assert job_metrics(port)["callboard_node_leads",] == 1, "nobody reads the node's numbers yet"
            assert job_metrics(port_of(node))["callboard_jobs", "ready", "waits"] == 1
            assert job_metrics(port) == {}, "sums would have them twice"


@pytest.mark.slow
def test_the_scale_counts_what_could_run(place):
    with place.node("--monitor", "0", "--queue", "served:1") as node:
        port, client = port_of(node), place.client
        client.pause("held")
        for queue in ("waits", "waits", "held"):
            place.push("boom", "--queue", queue)
        place.push("boom", "--queue", "waits", "--in", "1h")
        assert json.loads(ask(port, "/scale")[1]) == {"jobs": 2}
        assert json.loads(ask(port, "/scale?queue=held&queue=unknown")[1]) == {"jobs": 0}
        client.limit_hours("waits", hours_from(2, 3))
        assert json.loads(ask(port, "/scale")[1]) == {"jobs": 0}


@pytest.mark.slow
def test_without_its_store_a_node_lives_and_is_not_ready(place):
    with servers.redis() as server, place.node("--monitor", "0", CALLBOARD_STORE=server.url) as node:
        port = port_of(node)
        server.kill()
        node.wait_event("heartbeat.store_away")
        assert ask(port, "/ready")[0] == 503
        assert ask(port, "/live")[0] == 200
        found = samples(port)
        assert (found["callboard_store_up",], ("callboard_nodes",) in found) == (0, False)
        assert found["callboard_node_busy_slots", "default"] == 0
        node.wait_event("node.warning", logger="callboard.runtime.scrapes")
        server.start()
        eventually(lambda: ask(port, "/ready")[0] == 200, 30.0, "ready again")
        assert samples(port)["callboard_store_up",] == 1
        assert [line for line in node.other if "the app prints" not in line] == [], "each line of its log is JSON"


def test_a_store_that_hangs_holds_up_no_scrape_and_takes_one_thread(monkeypatch, caplog):
    monkeypatch.setattr(scrapes, "STORE_S", 0.0)
    answers, reads = threading.Event(), []

    def read():
        reads.append(answers.wait(30.0))
        return "numbers"

    reading = scrapes.StoreReading(read)
    assert [reading.get() for _ in range(3)] == [None] * 3
    assert caplog.text.count("has not answered") == 1
    answers.set()
    assert (reading._last.result(30.0), reads) == ("numbers", [True])
    monkeypatch.setattr(scrapes, "STORE_S", 30.0)
    assert reading.get() == "numbers"


def test_the_board_answers_without_its_store():
    with (
        servers.redis() as server,
        closing(Client(server.url)) as client,
        closing(ClusterMonitor(client, "0")) as monitor,
    ):
        assert samples(monitor.port)["callboard_store_up",] == 1
        server.kill()
        assert samples(monitor.port) == {("callboard_store_up",): 0}


def test_jobs_waiting_for_a_limit_or_step_have_a_count_and_an_age():
    clock = testing.FakeClock()
    queue = testing.memory_queue(clock=clock)
    queue.push(callboard.chain(fails.bind(), fails.bind()), queue="flows")
    testing.drain(queue)
    queue.push(fails.bind(), queue="charges", limit="stripe")
    queue.push(fails.bind(), queue="mail")
    clock.advance(100)
    queue.push(fails.bind(), queue="mail", priority=9)
    queue.push(fails.bind(), queue="mail", delay=3_600)
    clock.advance(20)
    found = {
        (sample.name.removeprefix("callboard_"), *sample.labels.values()): sample.value
        for family in of_cluster(queue.store)
        for sample in family.samples
    }
    for name, reason, jobs in (("charges", "limit", 1), ("mail", "slot", 2), ("flows", "step", 1)):
        assert {why: found["jobs_waiting", name, why] for why in REASONS} == dict.fromkeys(REASONS, 0) | {reason: jobs}
        assert found["longest_wait_seconds", name, reason] == 120
        assert found["queue_wait_seconds", name] == (0 if reason == "step" else 120)
        assert found["queue_behind_failure", name] == (reason == "step")


def test_a_node_that_gets_no_jobs_is_not_ready_and_says_why(place):
    """Drained by its name, perhaps before its start; and while it stops."""
    place.client.drain("n1")
    with place.node("--monitor", "0", "--node-id", "n1") as node:
        port = port_of(node)
        assert node.wait_event("heartbeat.drained")["node"] == "n1"
        status, text = ask(port, "/ready")
        assert (status, "callboard drain n1 --off" in text) == (503, True), text
        assert ask(port, "/live")[0] == 200
        place.client.drain("n1", draining=False)
        eventually(lambda: ask(port, "/ready") == (200, "it takes jobs\n"), 30.0, "a worker process is ready")
        go = place.folder / "go"
        place.push("wait_for", "--arg", f"path={go}")
        eventually(Path(f"{go}.started").exists, 20.0, "it runs")
        node.signal(signal.SIGTERM)
        eventually(lambda: ask(port, "/ready")[0] == 503, 20.0, "it takes nothing new")
        assert "it is stopping" in ask(port, "/ready")[1]
        assert ask(port, "/live")[0] == 200
        go.touch()


@pytest.mark.slow
def test_names_with_markup_stay_names(place):
    with place.node("--monitor", "0") as node:
        node.wait_event("dispatcher.term_begun")
        place.client.store.set_paused(HOSTILE, paused=True)  # a push refuses such a name
        assert samples(port_of(node))["callboard_queue_paused", HOSTILE] == 1


@pytest.mark.ci
def test_only_reads_of_known_paths_are_served(place):
    with place.node("--monitor", "0") as node:
        port = port_of(node)
        assert ask(port, "/")[0] == 404
        with socket.create_connection(("127.0.0.1", port), timeout=10) as connection:
            connection.sendall(b"POST /scale HTTP/1.0\r\n\r\n")
            assert b" 501 " in connection.recv(1_000)
        with socket.create_connection(("127.0.0.1", port), timeout=10) as connection:
            connection.sendall(b"\x00" * 100_000)
        assert ask(port, "/live")[0] == 200


@pytest.mark.ci
def test_an_address_that_is_taken_is_named(place):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        done = place.run("node", "--app", "shop", "--monitor", str(port))
    assert done.code == 2
    assert f"can't listen at 127.0.0.1:{port}" in done.err


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("9464", ("127.0.0.1", 9464)),
        (":9464", ("127.0.0.1", 9464)),
        ("10.0.0.1:9464", ("10.0.0.1", 9464)),
        ("[::]:9464", ("::", 9464)),
        (" http://web-1:80/ ", ("web-1", 80)),
    ],
)
def test_addresses_as_people_write_them(text, address):
    assert address_of(text) == address


@pytest.mark.parametrize("text", ["", "web-1", "web-1:http", "1:2:99999", "9464.5"])
def test_invalid_address_is_refused(text):
    with pytest.raises(InvalidArgument, match="monitor"):
        address_of(text)


@pytest.mark.slow
def test_prometheus_reads_two_nodes_and_every_rule_and_panel_finds_its_numbers(place):
    rules = EXAMPLES / "alerts.yml"
    with place.node("--monitor", "0") as node, place.node("--monitor", "0", "--node-id", "two") as other:
        node.wait_event("dispatcher.term_begun")
        with servers.prometheus([f"127.0.0.1:{port_of(one)}" for one in (node, other)], rules) as prometheus:
            checked = prometheus.check_rules(rules)
            assert checked.returncode == 0, checked.stdout + checked.stderr
            eventually(lambda: len(prometheus.query("callboard_node_slots")) == 2, 60.0, "a first scrape of each")
            client = place.client
            for _ in range(11):
                client.push_named("boom", {})
            place.push("boom", "--queue", "nobody-serves-this")
            panels = json.loads((EXAMPLES / "dashboard.json").read_text())["panels"]
            for target in (target for panel in panels for target in panel["targets"]):
                text = target["expr"].replace("$__rate_interval", "5m")
                first, *_ = eventually(lambda text=text: prometheus.query(text), 30.0, text)
                assert set(re.findall(r"{{(\w+)}}", target["legendFormat"])) <= set(first["metric"]), text

            def alerts():
                return {one["labels"]["alertname"]: one for one in prometheus.ask("alerts")["alerts"]}

            eventually(lambda: set(alerts()) == {"CallboardNoNodeServes", "CallboardJobsFail"}, 30.0, "two alerts")
            assert " jobs boom failed permanently" in alerts()["CallboardJobsFail"]["annotations"]["summary"]
            assert {rule["health"] for rule in prometheus.ask("rules")["groups"][0]["rules"]} == {"ok"}
            assert set(re.findall(r"callboard_\w+", rules.read_text())) <= set(prometheus.ask("label/__name__/values"))
            (failed,) = prometheus.query('sum by (job, name) (callboard_jobs_ended_total{outcome="failed"}) > 0')
            assert failed["metric"] == {"job": "callboard", "name": "boom"}


@pytest.mark.slow
def test_a_node_that_cannot_load_its_model_holds_no_job_and_says_why(place):
    (place.folder / "models.py").write_text(
        "import callboard, shop\n@callboard.on_child_start\ndef load(): open('<weights>').close()\n"
    )
    job = place.push("send_email", "--arg", "to=ada", "--queue", "default")
    with place.node("--monitor", "0", app="models") as node, board(place) as address:
        port = node.wait_event("node.monitored")["port"]
        status = place.until(
            "the failure",
            lambda status: status["leader"] and any(one["readiness"]["error"] for one in status["unready"]),
        )
        assert (status["health"], status["jobs"]["processing_jobs"]) == ("warning", 0)
        assert ask(port, "/ready") == (
            503,
            (
                "pool default has 0 of 2 slots ready: worker processes fail to start: "
                "the on_child_start hook models.load raised FileNotFoundError\n"
            ),
        )
        shown = " ".join(place.ok("status").split())
        assert "1 node lacks worker processes" in shown
        assert "'<weights>'" in shown
        assert "no worker process" in place.ok("why", job)
        for path in ("/", "/nodes"):
            assert "&lt;weights&gt;" in ask(urlsplit(address).port, path)[1]
        (place.folder / "<weights>").touch()
        place.until("the job", lambda status: status["jobs"]["completed_jobs"] and status["health"] == "healthy")
        assert ask(port, "/ready") == (200, "it takes jobs\n")


@pytest.mark.slow
def test_node_that_loses_its_last_process_releases_its_jobs(place):
    (place.folder / "models.py").write_text(
        "import os, callboard, shop\ncallboard.on_child_start(lambda: os.mkdir('once'))\n"
    )
    with place.node("--queue", "default:1", "--log-level", "debug", app="models") as node:
        pid = node.wait_event("child.started")["pid"]
        os.kill(pid, signal.SIGSTOP)
        job = place.push("send_email", "--arg", "to=ada", "--queue", "default")
        eventually(lambda: "took it" in place.ok("why", job), 30.0, "the node has the job")
        os.kill(pid, signal.SIGKILL)
        eventually(lambda: "no worker process" in place.ok("why", job), 30.0, "the job is back in its queue")
