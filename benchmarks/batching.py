"""The CPU time and commits of single requests to all-MiniLM-L6-v2, with and without `@callboard.batched`.

    .venv/bin/python benchmarks/batching.py --store postgresql --turns 7

One node has a pool for each variant, and the variants take turns. All requests arrive at once, and each pushes one job
and awaits its result. CPU time is that of the node, its worker processes and the store's server. Needs Linux; the first
run installs onnxruntime and downloads the model.
"""

from __future__ import annotations

import argparse
import asyncio
import math
import os
import random
import statistics
import sys
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

import measure
from places import KINDS, Places
from processes import Workers

import callboard

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "tests/support"))
VOCABULARY = "my order has not arrived and the card was charged twice please send a new one or give me money back"
TIMEOUT_S = 600


class Variant(NamedTuple):
    """A job of `batching_app.py`, and the pool that runs it."""

    job: str
    executor: str
    slots: int

    @property
    def queue(self) -> str:
        """The name of its queue."""
        return f"{self.job}-{self.executor}"


VARIANTS = (
    Variant("single", "thread", 32),
    Variant("single", "process", 2),
    Variant("batched", "thread", 32),
    Variant("awaited", "asyncio", 32),
)
STUBS = {name: callboard.job(name=name)(lambda text: text) for name in ("single", "batched", "awaited")}
"""Only the node has the model's libraries, so this process pushes the jobs by their names."""


def start_node(url: str, folder: Path) -> Workers:
    """Start a node that has the model's libraries."""
    import nativekit  # noqa: PLC0415 - its folder is added above

    variables = os.environ | nativekit.variables("search") | {"CALLBOARD_STORE": url, "SEARCH_THREADS": "1"}
    variables["PYTHONPATH"] += f"{os.pathsep}{HERE.parent / 'examples/search'}"
    command = [sys.executable, "-m", "callboard", "node", f"--app={HERE / 'batching_app.py'}"]
    for variant in VARIANTS:
        command += [f"--queue={variant.queue}:{variant.slots}", f"--executor={variant.queue}={variant.executor}"]
    return Workers([command], variables, folder)


async def request_all(queue: callboard.Queue, variant: Variant, texts: list[str]) -> list[list[float]]:
    """Make a request for each text, all at once, and return the results."""

    async def request(text: str) -> list[float]:
        job_id = await queue.apush(STUBS[variant.job].bind(text), queue=variant.queue)
        return await queue.aresult(job_id, timeout=TIMEOUT_S)

    return await asyncio.gather(*map(request, texts))


def take_turns(store: str, texts: list[str], turns: int) -> dict[Variant, list[tuple[float, int, float]]]:
    """Return the CPU seconds, commits and model calls of each variant in each turn."""
    figures = defaultdict(list)
    with Places() as places, callboard.connect(url := places.fresh(store)) as queue:
        places.start_counters(store)
        node = start_node(url, places.folder())
        try:
            expected, *_ = [asyncio.run(request_all(queue, variant, texts)) for variant in VARIANTS]  # a warm-up
            for turn in range(turns):
                for variant in reversed(VARIANTS) if turn % 2 else VARIANTS:
                    commits = places.counters(store, url)["commits"]
                    cpu_s = node.cpu_s() + measure.cpu_s(places.pid(store))
                    results = asyncio.run(request_all(queue, variant, texts))
                    cpu_s = node.cpu_s() + measure.cpu_s(places.pid(store)) - cpu_s
                    commits = places.counters(store, url)["commits"] - commits
                    for result, alone in zip(results, expected, strict=True):
                        if not math.isclose(math.dist(result[1:], alone[1:]), 0, abs_tol=1e-4):
                            sys.exit(f"{variant.queue} gave {result[1:]} instead of {alone[1:]}")
                    figures[variant].append((cpu_s, commits, sum(1 / result[0] for result in results)))
        finally:
            node.stop()
    return figures


def main() -> None:
    """Print the median and range of each variant."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--store", choices=KINDS, default="postgresql")
    parser.add_argument("--requests", type=int, default=320)
    parser.add_argument("--turns", type=int, default=7)
    parser.add_argument("--words", type=int, nargs=2, default=(8, 12), metavar=("MIN", "MAX"), help="of each text")
    options = parser.parse_args()
    draw = random.Random(1)  # noqa: S311 - the same texts in every run
    words = VOCABULARY.split()
    texts = [" ".join(draw.choices(words, k=draw.randint(*options.words))) for _ in range(options.requests)]
    for variant, turns in take_turns(options.store, texts, options.turns).items():
        columns = [
            f"{name} {statistics.median(values):.3g} ({min(values):.3g} to {max(values):.3g})"
            for name, values in zip(("CPU seconds", "commits", "model calls"), zip(*turns, strict=True), strict=True)
        ]
        print(f"{variant.queue:16}", ", ".join(columns))


if __name__ == "__main__":
    main()
