"""The search for secrets finds them, and does not repeat them."""

from __future__ import annotations

import os
from pathlib import Path
from types import SimpleNamespace

import canaries
import pytest
from kit import ROOT


@pytest.fixture
def secret(monkeypatch):
    monkeypatch.setattr(canaries, "SECRETS", set())
    return canaries.made()


def test_a_secret_in_a_text_is_found_and_not_repeated(secret):
    canaries.none_in("nothing here", "a text")
    with pytest.raises(AssertionError, match="in a text") as found:
        canaries.none_in(f"redis://user:{secret}@host", "a text")
    assert "redis://user:***" in str(found.value)
    assert secret not in str(found.value)


def test_one_that_is_quoted_in_an_address_is_found(monkeypatch):
    monkeypatch.setattr(canaries, "SECRETS", set())
    canaries.keep("a/secret of some length")
    assert canaries.hits("redis://:a%2Fsecret%20of%20some%20length@h")


def test_short_secret_is_not_searched_for(secret):
    canaries.keep("callboard")
    assert canaries.hits("callboard") == []
    assert canaries.hits(secret) == ["***"]


def test_the_arguments_of_processes_are_seen():
    given = Path("/proc/self/cmdline").read_bytes().split(b"\0")[0].decode()
    assert given in canaries.arguments([os.getpid()])


@pytest.mark.parametrize("outcome", ["passed", "failed"])
def test_a_test_that_shows_one_fails(secret, outcome, pytestconfig):
    conftest = pytestconfig.pluginmanager.get_plugin(str(ROOT / "tests" / "conftest.py"))
    for text, expected in (("quiet", outcome), (f"it prints {secret}", "failed")):
        report = SimpleNamespace(
            outcome=outcome, passed=outcome == "passed", longrepr="as it was", sections=[("Captured stdout call", text)]
        )
        hook = conftest.pytest_runtest_makereport(SimpleNamespace(nodeid="a test"), SimpleNamespace(when="call"))
        next(hook)
        with pytest.raises(StopIteration):
            hook.send(report)
        assert report.outcome == expected
        assert (report.longrepr == "as it was") is (outcome == "failed" or text == "quiet")
        assert secret not in str(report.longrepr)
