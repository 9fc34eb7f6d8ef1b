"""Airflow's CeleryExecutor, with its default timeouts: a send has one second, in a process that is new each time.

The log servers are off, since they would listen on all addresses.
"""

import os
import secrets
import shutil
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

import psutil
import pytest
import requests
from airflow.sdk.api.datamodels._generated import API_VERSION
from appkit import SLOTS, Node, eventually, kill_with_children, sql

APP = "airflow.providers.celery.executors.celery_executor.app"


@pytest.fixture(scope="module", autouse=True)
def node():
    os.environ["AIRFLOW__API_AUTH__JWT_SECRET"] = secrets.token_hex(64)
    sql("CREATE TABLE ledger (line text)")
    Path("dags").mkdir(exist_ok=True)
    shutil.copy(Path(__file__).with_name("settings") / "airflow_dags.py", "dags")
    airflow("dags reserialize")
    with ExitStack() as stack:
        for name, flag in (("api-server", "--apps=execution"), ("scheduler", "--skip-serve-logs")):
            log = stack.enter_context(Path(f"{name}.log").open("w"))
            stack.callback(kill_with_children, psutil.Popen(["airflow", name, flag], stdout=log, stderr=log))
        eventually(lambda: "Uvicorn running" in Path("api-server.log").read_text(), "the API server")
        warm_up_api()
        yield stack.enter_context(
            Node(
                f"callboard node --celery {APP} --queue default:{SLOTS}",
                f"airflow celery worker --concurrency {SLOTS} --skip-serve-logs",
            )
        )


def warm_up_api() -> None:
    """Have the API server build its routes. At a task's first request, that can take longer than the task waits."""
    url = os.environ["AIRFLOW__CORE__EXECUTION_API_SERVER_URL"]
    requests.get(f"{url}no-such-route", headers={"airflow-api-version": API_VERSION}, timeout=180)


def airflow(line: str) -> None:
    subprocess.run(["airflow", *line.split()], check=True)


def tasks_at_end(run_id: str) -> list[tuple]:
    eventually(lambda: sql("SELECT 1 FROM dag_run WHERE run_id = %s AND end_date IS NOT NULL", run_id), "the run's end")
    return sql("SELECT state, try_number FROM task_instance WHERE run_id = %s ORDER BY try_number", run_id)


def ledger(prefix: str) -> list[str]:
    return [line for (line,) in sql("SELECT line FROM ledger") if line.startswith(prefix)]


def test_a_dag_with_mapped_tasks_leaves_its_result_and_its_logs():
    airflow("dags trigger squares --run-id first")
    assert tasks_at_end("first") == [("success", 1)] * 5
    assert ledger("total") == ["total 14"]
    assert sum("squaring" in log.read_text() for log in Path("logs").glob("dag_id=squares/**/*.log")) == 3


def test_the_charts_liveness_probe_passes():
    subprocess.run(["celery", "--app", APP, "inspect", "ping", "-d", f"celery@{socket.gethostname()}"], check=True)


def test_a_deploy_waits_for_a_long_task(node):
    with node.terminated_at_write_to("ledger", held_s=40):
        airflow("dags trigger write --run-id deploy")
    assert tasks_at_end("deploy") == [("success", 1)]
    assert ledger("deploy") == ["deploy 1"]


def test_after_a_kill_airflow_retries_the_task(node):
    with node.killed_at_write_to("ledger"):
        airflow("dags trigger write --run-id kill")
    # Airflow ignores the redelivery, and waits five minutes for the first try's heartbeat.
    sql("UPDATE task_instance SET last_heartbeat_at = now() - interval '6 minutes' WHERE try_number = 1")
    assert tasks_at_end("kill") == [("failed", 1), ("success", 2)]
    assert ledger("kill") == ["kill 2"]
