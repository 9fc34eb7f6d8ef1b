"""On a node, text for an annotated type is converted or warned of, whichever way it was pushed."""

from __future__ import annotations

import pytest
from clikit import Place

pytestmark = pytest.mark.slow

APP = """
from decimal import Decimal

import callboard


@callboard.job
def plain(prices: list[Decimal]) -> str:
    return str(prices[0] * 2)


@callboard.job(convert_arguments=True)
def converting(prices: list[Decimal]) -> str:
    plain.push([Decimal(1)])
    return callboard.current_job().step("double", str, prices[0] * 2)
"""


def test_a_node_converts_or_warns_and_a_jobs_page_shows_a_push_outside_a_step(tmp_path):
    place = Place(tmp_path)
    (tmp_path / "till.py").write_text(APP)
    with place.node(app="till") as node:
        ids = [place.push(name, "--arg-json", 'prices=["19.99"]') for name in ("plain", "converting")]
        queue = place.client.queue
        assert [queue.result(one, timeout=60) for one in ids] == ["19.9919.99", "39.98"]
        assert "prices is annotated as list[decimal.Decimal]" in str(node.wait_event("job.output", level="warning"))
        node.wait_event("job.warning", code="push_outside_step")
        assert "'plain' is pushed outside a step" in place.ok("job", ids[1])
