"""The tests' own helpers."""

from __future__ import annotations

import gc
import subprocess
import sys

import pytest
from kit import eventually, locks_others_out, require, stands_still, stop_outside_locks


def test_eventually_returns_the_first_true_value() -> None:
    answers = iter([0, None, "", "there"])
    assert eventually(lambda: next(answers), 5, "an answer") == "there"


def test_eventually_says_what_did_not_happen_and_what_it_saw_last() -> None:
    with pytest.raises(AssertionError, match=r"not within 0\.0 s: the leader is n1 \(last: \[\]\)"):
        eventually(list, 0.0, "the leader is n1")


def test_require_goes_on_when_the_machine_has_it() -> None:
    require(condition=True, reason="never shown")


def test_require_skips_on_a_laptop(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("CI", raising=False)
    with pytest.raises(pytest.skip.Exception, match="no redis"):
        require(None, "no redis")


def test_require_fails_in_ci(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CI", "true")
    with pytest.raises(pytest.fail.Exception, match="missing in CI: no redis"):
        require(None, "no redis")


LOCKS_UNTIL_CONTINUED = """
import signal, sqlite3, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCONT])
db = sqlite3.connect(sys.argv[1], isolation_level=None)
db.execute("PRAGMA journal_mode = WAL")
db.execute("BEGIN IMMEDIATE")
print(flush=True)
signal.sigwait([signal.SIGCONT])
db.execute("ROLLBACK")
sys.stdin.read()
"""


@pytest.mark.linux
def test_a_process_is_stopped_only_once_it_has_left_its_lock(tmp_path) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", LOCKS_UNTIL_CONTINUED, tmp_path / "a.db"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        try:
            process.stdout.readline()
            assert locks_others_out(process.pid)
            stop_outside_locks(process.pid)
            assert stands_still(process.pid)
            assert not locks_others_out(process.pid)
        finally:
            process.kill()


@pytest.mark.parametrize("turn", ["first", "behind it"])
def test_a_test_is_not_paused_to_collect_the_garbage_of_earlier_ones(turn: str) -> None:
    room = gc.get_threshold()[0] - gc.get_count()[0]
    assert room > 120_000, turn
    for _ in range(120_000):
        cycle: list[object] = []
        cycle.append(cycle)
