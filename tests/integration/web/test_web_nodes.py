"""The busy slots, CPU, memory and actors of a real node, on its page and in `callboard status`."""

from __future__ import annotations

import re

import pytest
from clikit import Place
from numberskit import read
from webkit import Board


@pytest.mark.ci
@pytest.mark.linux
def test_a_node_shows_its_busy_slots_cpu_memory_and_actors(tmp_path):
    place = Place(tmp_path)
    with place.node("--queue", "default:2", "--executor", "thread"):
        place.push("wait_for", "--arg", f"path={tmp_path / 'go'}")
        found = place.until(
            "the job runs and the CPU is known",
            lambda status: any(
                node["busy"] and node["usage"] and node["usage"]["cpu_percent"] is not None for node in status["nodes"]
            ),
        )
        (node,) = found["nodes"]
        assert (node["busy"], node["usage"]["memory_bytes"] > 10 << 20) == (1, True)
        assert re.search(r"default:2 +2 +1 +1 +\d+% +[\d,]+ MiB", place.ok("status"))
        assert re.search(r"1 of 2 \d+% [\d.]+ cores? [\d,]+ MiB", read(Board(place.client.url).page("nodes")))
        assert node["mailboxes"].keys() == {"supervisor", *node["restarts"]}
        page = read(Board(place.client.url).page("node", name=node["node"]))
        assert re.search(r"with 7 actors.* worker:default runs the jobs of default in 2 slots \d+ 0", page)
        (tmp_path / "go").touch()
