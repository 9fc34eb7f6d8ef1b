"""The agent adapters, in processes that have their libraries: the cases of tests/agents, types, and the manual."""

from __future__ import annotations

import importlib
import json
import os
import subprocess
import sys
import tomllib

import agentkit
import pytest
from clikit import Place
from kit import ROOT
from manualkit import read

import callboard

pytestmark = pytest.mark.timeout(900)
ADAPTERS = ("pydantic_ai", "agents.pydantic_ai_chat", "agents.pydantic_ai_models", "openai_agents")
APP = """
import billing, callboard, scripted_openai, scripted_pydantic, support

SCRIPT = [("refund", {"order": 7})], "{results}"
billing.agent.model = scripted_openai.Model(print, *SCRIPT)

@callboard.job(timeout=600)
def plain():
    return [library.Scripted(print, *SCRIPT, guarded=[support.refund]).run_sync()
            for library in (scripted_openai, scripted_pydantic)]
"""


def python(*arguments, folder=ROOT, env=os.environ):
    env = {
        **env,
        **agentkit.variables(ROOT / "tests" / "support"),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PYTEST_ADDOPTS": "",
        "PYRIGHT_PYTHON_IGNORE_WARNINGS": "1",
    }
    done = subprocess.run(
        [sys.executable, *arguments], cwd=folder, env=env, capture_output=True, text=True, timeout=850, check=False
    )
    assert done.returncode == 0, done.stdout[-20_000:] + done.stderr[-5_000:]
    return done.stdout


def test_an_agent_of_each_library_waits_for_an_approval(tmp_path):
    run_cases("cases_both.py::test_the_job_sleeps_for_an_approval_and_repeats_no_call", tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("cases", ["both", "pydantic", "openai", "comparison", "failures", "chat", "records"])
def test_the_cases(cases, tmp_path):
    run_cases(f"cases_{cases}.py", tmp_path)


def run_cases(which, tmp_path):
    python(
        "-m",
        "pytest",
        which,
        "-q",
        "--tb=short",
        "-c",
        os.devnull,
        "--rootdir=.",
        "--noconftest",
        f"--basetemp={tmp_path}/cases",
        "-pno:cacheprovider",
        "-pagentlab",
        "-panyio.pytest_plugin",
        folder=agentkit.CASES,
    )


@pytest.mark.parametrize(
    ("adapter", "module", "package"),
    [("pydantic_ai", "pydantic_ai", "pydantic-ai-slim"), ("openai_agents", "agents", "openai-agents")],
)
def test_without_its_library_an_adapter_says_what_to_install(adapter, module, package, monkeypatch):
    monkeypatch.setitem(sys.modules, module, None)
    with pytest.raises(ModuleNotFoundError, match=f"pip install .*{package}"):
        importlib.import_module(f"callboard.{adapter}")


@pytest.mark.slow
def test_mypy_accepts_the_adapters(tmp_path):
    python(
        "-m",
        "mypy",
        "--config-file=tools/mypy-agents.ini",
        f"--cache-dir={tmp_path}",
        *(f"--module=callboard.{name}" for name in ADAPTERS),
    )


@pytest.mark.slow
def test_pyright_accepts_the_adapters(tmp_path):
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["pyright"]
    for name in ADAPTERS:
        source = ROOT / "bootstrap" / f"{name.replace('.', '/')}.py"
        (tmp_path / f"adapter_{source.name}").write_text(source.read_text())
    (tmp_path / "pyrightconfig.json").write_text(
        json.dumps({**settings, "include": ["."], "ignore": [], "extraPaths": [str(ROOT / "build")]})
    )
    report = python("-m", "pyright", "--outputjson", "--pythonpath", sys.executable, folder=tmp_path)
    assert json.loads(report)["summary"]["filesAnalyzed"] == len(ADAPTERS)


@pytest.mark.slow
def test_the_manual_s_tests_of_agents_pass(tmp_path):
    for name, text in (
        read("integrations/agents.md").files | read("integrations/agents.md:testing-agents").files
    ).items():
        (tmp_path / name).write_text(text)
    assert "3 passed" in python("-m", "pytest", "-q", folder=tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_the_manual_and_run_sync_on_a_node(tmp_path, executor):
    page, place = read("integrations/agents.md"), Place(tmp_path)
    for name, text in {**page.files, "every.py": APP}.items():
        (tmp_path / name).write_text(text)
    pushes = "import every; print(every.billing.settle.push('go'), every.plain.push())"
    with place.node(
        "--executor",
        executor,
        "--lease-ttl",
        "30",
        "--session-ttl",
        "60",
        app="every",
        program=("-m", "callboard"),
        **agentkit.variables(),
    ) as node:
        ids = python("-c", page.script + pushes, folder=tmp_path, env=place.env).split()
        with callboard.connect(f"sqlite:///{tmp_path}/callboard.db") as queue:
            for job_id in ids:
                for piece in queue.stream(job_id, timeout=300):
                    if not piece.rollback and "approve" in piece.value:
                        queue.send(job_id, piece.value["approve"])
            assert queue.results(ids, timeout=0) == ["order 7 is refunded", ["order 7 is refunded"] * 2]
            assert b"is refunded" in queue.state("chat:7")["history"]
    assert "never retrieved" not in str([node.events, node.other])
