"""The guide to the actors in one shell, the README's script, and `examples/actors` on each backend."""

from __future__ import annotations

import os
import re
import shlex
import sys
from pathlib import Path

import pytest
from clikit import Place
from examplekit import run_example, running
from manualkit import MANUAL, read
from servers import shared

pytestmark = pytest.mark.slow

GUIDE_S = 300  # it takes 40 s, and several times that beside other tests
CONSOLE = re.compile(r"```console\n(.*?)```\n\n([^\n]*)", re.DOTALL)
PROMISED_OUTPUT = re.compile(r"(?:says|shows|prints|lines is) `([^`]+)`")


def shell_script(page: str) -> str:
    """The page's commands. A block's last one is repeated until it prints what the next sentence promises."""
    lines = ["set -ex", "trap 'kill $(jobs -p) 2>/dev/null || true' EXIT"]
    for block, sentence in CONSOLE.findall(page):
        lines += [line.removeprefix("$ ") for line in block.splitlines()]
        if promised := PROMISED_OUTPUT.search(sentence):
            lines[-1] = (
                f"until {lines[-1]} | grep -F {shlex.quote(promised[1])}; do test $SECONDS -lt {GUIDE_S}; sleep 1; done"
            )
    return "\n".join(lines)


@pytest.mark.timeout(GUIDE_S + 60)
def test_the_guide_word_for_word(tmp_path):
    for name, text in read("actors.md").files.items():
        (tmp_path / name).write_text(text)
    script = shell_script((MANUAL / "actors.md").read_text())
    assert script.count("until ") == 8
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    become_bash = "import os, sys; os.execlp('bash', 'bash', '-c', sys.argv[1])"
    with running("-c", become_bash, script, folder=tmp_path, env={**os.environ, "PATH": path}) as shell:
        assert "failed_jobs=0, completed_jobs=200" in shell.wait(timeout_s=GUIDE_S + 30)


def test_the_readme_s_script_shows_the_workers_scale(tmp_path):
    files = read("../README.md").files
    (tmp_path / "orders.py").write_text(files["orders.py"])
    in_place_of_ctrl_c = "        if event['event'] == 'worker.scaled': break\n"
    (tmp_path / "tour.py").write_text(files["tour.py"] + in_place_of_ctrl_c)
    with Place(tmp_path).node(app="orders"), running("tour.py", folder=tmp_path) as tour:
        assert "worker:default worker.scaled" in tour.wait()


@pytest.mark.parametrize("service", ["the store", "redis", "etcd", "consul", "zookeeper"])
def test_the_example_loses_no_job(service):
    arguments = () if service == "the store" else ("--cluster", shared.url(service))
    output = run_example("actors", *arguments)
    assert f"the election in {service}" in output
    assert output.count("worker.scaled from 2 to 4 slots") == 3
    assert output.count("all 36 jobs have completed") == 2
