"""A platform that sends SIGTERM to every process of a node, and runs equal containers."""

import os
import signal
import socket

import pytest
from clikit import Place
from kit import eventually, family

from callboard.config import settings

WAIT_S = 60
APP = """
import multiprocessing, pathlib, subprocess, time
import callboard


@callboard.job(name="charge", at_most_once=True)
def charge():
    pathlib.Path("started").touch()
    while not callboard.current_job().stopping:
        time.sleep(0.01)
    program = subprocess.Popen(["sleep", "100"])
    program.terminate()
    fork = multiprocessing.get_context("fork").Process(target=time.sleep, args=(100,))
    fork.start()
    fork.terminate()
    fork.join()
    return [program.wait(), fork.exitcode]
"""


@pytest.mark.parametrize("start_method", ["auto", pytest.param("spawn", marks=pytest.mark.slow)])
@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_a_running_job_finishes_and_can_still_terminate_its_programs(tmp_path, executor, start_method):
    place = Place(tmp_path)
    (tmp_path / "shop.py").write_text(APP)
    with place.node("--executor", executor, "--start-method", start_method, "--queue=default:1") as node:
        job_id = place.client.push_named("charge", {})
        eventually((tmp_path / "started").exists, WAIT_S, "the job runs")
        for pid in family(node.process.pid)[1:]:
            os.kill(pid, signal.SIGTERM)
        assert node.stop() == 0
    assert place.client.queue.result(job_id, timeout=0) == [-signal.SIGTERM] * 2
    assert not [event for event in node.events if event["event"].endswith(".died")]


@pytest.mark.parametrize(("host", "names"), [("localhost", 2), ("localhost.localdomain", 2), ("", 2), ("web-0", 1)])
def test_containers_without_a_host_name_get_different_node_names(monkeypatch, host, names):
    monkeypatch.setattr(socket, "gethostname", lambda: host)
    monkeypatch.setattr(settings, "is_container", lambda: True)
    first = settings.default_node_name()
    assert first == settings.default_node_name()
    assert first.startswith(f"{host or 'node'}-{os.getpid()}")
    settings._random_part.cache_clear()  # as in another container
    assert len({first, settings.default_node_name()}) == names


def test_a_machine_named_localhost_keeps_host_and_pid_as_its_nodes_name(monkeypatch):
    monkeypatch.setattr(socket, "gethostname", lambda: "localhost.localdomain")
    monkeypatch.setattr(settings, "is_container", lambda: False)
    assert settings.default_node_name() == f"localhost.localdomain-{os.getpid()}"


@pytest.mark.linux
@pytest.mark.parametrize(
    ("namespaces", "expected"), [(["pid:[4026531836]"], False), (["pid:[4026532201]"], True), (None, True)]
)
def test_a_container_is_known_by_its_pid_namespace(monkeypatch, namespaces, expected):
    monkeypatch.setattr("callboard.backends.system.linux.process_space", lambda: namespaces)
    assert settings.is_container() is expected
