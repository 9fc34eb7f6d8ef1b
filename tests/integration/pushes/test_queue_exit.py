"""A program that pushed and ends without closing anything ends quietly; one that closed may connect again."""

import subprocess
import sys
from contextlib import ExitStack

import pytest
import servers
from servers import shared

import callboard

PROGRAM = """
import sys, callboard, exitjobs

queue = callboard.connect(sys.argv[1])
queue.push_many(exitjobs.greet.bind() for _ in range(3))

def tell():
    print(queue.stats().pending_jobs)

tell()
"""


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["sqlite", "redis", "postgresql", "mariadb"])
def test_exit_prints_nothing(kind, tmp_path):
    (tmp_path / "exitjobs.py").write_text("import callboard\n\n@callboard.job\ndef greet(): pass\n")
    (tmp_path / "program.py").write_text(PROGRAM)
    with ExitStack() as ending:
        if kind == "sqlite":
            url = f"sqlite:///{tmp_path}/jobs.db"
        elif kind == "redis":  # the shared one may lose jobs, of which it is warned
            url = ending.enter_context(servers.redis(durable=True)).url
        else:
            url = shared.url(kind) + "?table=exits"
        ended = subprocess.run(
            [sys.executable, "program.py", url], cwd=tmp_path, capture_output=True, text=True, check=False
        )
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "3\n", "")


def test_a_closed_address_can_be_connected_to_again(tmp_path):
    url = f"sqlite:///{tmp_path}/jobs.db"
    first = callboard.connect(url, queue="mails")
    assert callboard.connect(url).store is first.store
    first.close()
    assert callboard.connect(url).stats().total_jobs == 0
