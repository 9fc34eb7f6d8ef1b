"""callboard is on no package index: nothing tells anybody to install it, or its extras, from one."""

from __future__ import annotations

import importlib.metadata
import re
import sys
from importlib.metadata import metadata
from shlex import split

import pytest
from kit import ROOT
from packaging.requirements import Requirement

from callboard.backends import extras
from callboard.cli.main import run

PLACES = ("actors", "backends", "bootstrap", "core", "docs", "examples", "README.md", "CONTRIBUTING.md")
FROM_AN_INDEX = re.compile(
    r"callboard\[[\w,.]+\](?! @ )|"
    r"pip3? install (?:-\S+ )*['\"]?callboard(?! @ )(?=[\s'\"`=<>~])"
)
"""By its name alone; behind `@` stands an address. The second part is a command that names it without extras."""


def mentioned(text):
    return [found[0] for found in FROM_AN_INDEX.finditer(text)]


@pytest.mark.ci
def test_no_page_and_no_message_names_a_package_of_an_index():
    paths = [
        path
        for place in PLACES
        for path in [ROOT / place, *(ROOT / place).rglob("*")]
        if path.is_file() and "__pycache__" not in path.parts
    ]
    texts = {str(path.relative_to(ROOT)): path.read_bytes().decode(errors="replace") for path in paths}
    assert len(texts) > 300
    assert {name: found for name, text in texts.items() if (found := mentioned(text))} == {}


def test_search_pattern_finds_its_targets():
    for text in (
        "pip install callboard[redis]",
        "pip install 'callboard[top]'",
        "`pip install callboard`",
        "the extra `callboard[web]`",
        "pip install --upgrade callboard\n",
        "pip install 'callboard>=1'",
    ):
        assert mentioned(text), text
    for text in (
        "pip install '.[web]' in callboard's clone",
        "pip install 'callboard @ git+ADDRESS'",
        "callboard[etcd] @ https://git.example.org/c.tar.gz",
        "pip install callboard-*.whl",
    ):
        assert not mentioned(text), text


@pytest.mark.whole_matrix
@pytest.mark.parametrize("extra", sorted({*metadata("callboard").get_all("Provides-Extra")} - {"all"}))
def test_each_extra_is_named_by_its_packages(extra):
    command = split(extras.install(extra, "none"))
    assert command[:2] == ["pip", "install"]
    names = {Requirement(one).name for one in command[2:]}
    assert names
    assert not names & {"callboard", "none"}


def test_callboard_that_runs_from_its_source_names_the_package(monkeypatch):
    def nowhere(name):
        raise importlib.metadata.PackageNotFoundError(name)

    monkeypatch.setattr(importlib.metadata, "requires", nowhere)
    error = extras.not_installed("a Redis address needs", "redis", "redis")
    assert error.message == "a Redis address needs redis, which is not installed: pip install redis"


@pytest.mark.parametrize("args", [["web"], ["node", "--app", "shop", "--web"]])
def test_a_command_without_its_extra_says_in_one_line_what_to_install(args, monkeypatch, capsys, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(sys.modules, "uvicorn", None)
    for name in ("server", "standalone"):
        monkeypatch.delitem(sys.modules, f"callboard.web.{name}", raising=False)
    assert run(args) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert "needs uvicorn, which is not installed: pip install" in line


def test_an_env_file_without_its_extra_says_what_to_install(monkeypatch, capsys):
    for name in ("dotenv", "dotenv.main"):
        monkeypatch.setitem(sys.modules, name, None)
    assert run(["status", "--env-file", ".env"]) == 2
    assert "--env-file needs dotenv, which is not installed: pip install 'python-dotenv>=" in capsys.readouterr().err


def test_tracing_without_its_extra_is_an_import_error_with_the_remedy(monkeypatch):
    monkeypatch.setitem(sys.modules, "opentelemetry", None)
    monkeypatch.delitem(sys.modules, "callboard.tracing", raising=False)
    with pytest.raises(ModuleNotFoundError, match=r"pip install .*opentelemetry-api"):
        importlib.import_module("callboard.tracing")
