"""Commands that `callboard why` suggests can be pasted into a shell."""

from __future__ import annotations

import shlex

import pytest

from callboard.core.limits.wait_reason import WaitingJob, describe_wait
from callboard.core.records import KeyLimit, KeyRow
from callboard.core.storage.key_lists import wait_list_of
from callboard.core.storage.key_spec import KeySpec


@pytest.mark.parametrize("running", [0, 1])
@pytest.mark.parametrize("key", ["import:Smith & Sons", "O'Neil $HOME", "-5"])
def test_a_key_is_one_word(key, running):
    line = wait_list_of(KeySpec("q", (key,), None, 0), key)
    _, sentence = describe_wait(WaitingJob(line, 0, [KeyRow(key, KeyLimit(running=running), b"")], 0), 0)
    assert shlex.split(sentence.split("`")[1]) == ["callboard", "limit", "--key", key, "--running", "N"]
