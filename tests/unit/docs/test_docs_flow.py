"""The page on a job's path names functions that exist."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[3]


def test_each_hop_names_a_function_of_its_file():
    hops = re.findall(r"`(\w+)` in `([\w/]+\.py)`", (ROOT / "docs/internals/README.md").read_text())
    assert hops
    assert [hop for hop in hops if f"def {hop[0]}(" not in (ROOT / hop[1]).read_text()] == []
