"""examples/word_count: 20,000 files, each counted once, although all of it is killed halfway."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pytest
from examplekit import node_of, run_with_node, started
from kit import eventually

import callboard

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.slow

NAME = "word_count"
FILES = 20_000


@pytest.mark.timeout(300)
def test_a_script_that_is_killed_goes_on_where_it_was(tmp_path: Path):
    texts = tmp_path / "texts"
    texts.mkdir()
    for number in range(FILES - 2):
        (texts / f"{number}.txt").write_text("one two three")
    (texts / "broken.txt").write_bytes(b"\xff\xfe")
    (texts / os.fsdecode(b"caf\xe9.txt")).write_text("four words are here")
    queue = callboard.connect(f"sqlite:///{tmp_path}/callboard.db")
    with node_of(NAME, tmp_path) as node, started(NAME, str(texts), folder=tmp_path) as script:
        eventually(lambda: queue.stats().completed_jobs > FILES / 4, 120, "a quarter is counted")
        node.process.kill()
        node.process.wait()
        script.kill()
    assert queue.stats().completed_jobs < FILES * 0.9, "it was killed too late to show anything"
    output = run_with_node(NAME, tmp_path, str(texts))
    assert f"{(FILES - 2) * 3 + 4:,} words in {FILES - 1:,} files\n'broken.txt': " in output
    assert "UnicodeDecodeError" in output
    stats = queue.stats()
    assert (stats.total_jobs, stats.completed_jobs, stats.failed_jobs) == (FILES, FILES - 1, 1)
    queue.close()
