"""The oldest clients that setup.cfg allows, in an environment of their own: callboard as its user starts it.

`make lowest` runs whole folders of tests on them.
"""

from __future__ import annotations

import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING
from urllib.parse import quote

import pinned
import pytest
import servers
from clusterobjects import named
from djangokit import environment, running
from idlekit import APP
from mariadbkit import tls_server
from servers import shared

from callboard.config.stores import migrate_store

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.slow

WAIT_S = 60.0
PUSH = """
import callboard, app

queue = callboard.driver()
print(queue.result(queue.push(app.now.bind()), timeout=50))
"""


@pytest.fixture(scope="module")
def python() -> str:
    """The interpreter of that environment."""
    return pinned.environment("lowest")


def asked(python: str, *args: str, folder: Path, **env: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [python, *args], cwd=folder, env=environment(**env), capture_output=True, text=True, timeout=WAIT_S, check=False
    )


@contextmanager
def store_of(kind: str) -> Iterator[str]:
    """An address without any option: of MariaDB, one that speaks TLS alone."""
    if kind == "postgresql":
        with shared.database(kind, migrate_store) as url:
            yield url
    else:
        with servers.redis() if kind == "redis" else tls_server() as server:
            yield server.url


@pytest.mark.parametrize(("kind", "cluster"), [("redis", "etcd"), ("postgresql", "consul"), ("mariadb", "zookeeper")])
def test_a_job_runs(python, kind, cluster, tmp_path):
    (tmp_path / "app.py").write_text(APP)
    (tmp_path / "push.py").write_text(PUSH)
    with store_of(kind) as url:
        env = {"CALLBOARD_STORE": url, "CALLBOARD_CLUSTER": named(shared.url(cluster)), "CALLBOARD_QUEUES": "default:1"}
        with running(
            python, "-m", "callboard", "node", "--app", "app", folder=tmp_path, env=environment(**env), log="node.log"
        ):
            done = asked(python, "push.py", folder=tmp_path, **env)
        assert float(done.stdout or 0) > 0, done.stderr + (tmp_path / "node.log").read_text()


def test_the_name_of_a_host_is_checked(python, tmp_path):
    """redis-py 5 does so only where it is told."""
    for name, says in ("127.0.0.1", ""), ("redis.example.org", "certificate"):
        with servers.redis(tls=True, tls_names=(name,)) as server:
            done = asked(
                python,
                "-m",
                "callboard",
                "status",
                folder=tmp_path,
                CALLBOARD_STORE=f"{server.url}?ca={quote(str(server.ca))}",
            )
        assert (says in done.stderr) if says else not done.returncode, done
