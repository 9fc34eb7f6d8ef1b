"""Random durable programs agree with the model on real nodes. MODEL_NODE_PROGRAMS=200 makes the test longer."""

from __future__ import annotations

import itertools
import os

import pytest
from durable_checks import FIRST_SEED, check, model_of, report, shrunk
from durable_nodes import Cluster
from servers import shared

PROGRAMS = int(os.environ.get("MODEL_NODE_PROGRAMS", "24"))
SHRINK_RUNS = int(os.environ.get("MODEL_NODE_SHRINK_RUNS", "4"))
"""Few by default: a run that differs ends only at its deadline."""


def no_tables(_url):
    """The client makes them."""


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.timeout(600 + 5 * PROGRAMS + 70 * SHRINK_RUNS)
@pytest.mark.parametrize("store", ["postgresql", "redis"])
def test_random_programs_agree_with_the_model_on_nodes(store, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    models = {seed: model_of(seed, transactions=store != "redis") for seed in range(FIRST_SEED, FIRST_SEED + PROGRAMS)}
    for seed, model in models.items():  # a fault that shows in memory is shrunk much faster there
        check(seed, model)
    runs = itertools.count()

    def still_differs(model):
        return (number := next(runs)) < SHRINK_RUNS and cluster.differences(f"smaller-{number}", model)

    database = shared.redis_database() if store == "redis" else shared.database(store, no_tables)
    with database as url, Cluster() as cluster:
        cluster.start(url)
        reports = [
            report(seed, *shrunk(models[seed], lines, still_differs))
            for seed, lines in cluster.differences_of_all(models).items()
        ]
    if reports:
        pytest.fail("\n\n".join(reports), pytrace=False)
