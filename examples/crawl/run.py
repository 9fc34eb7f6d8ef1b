"""Crawl a site that this script serves, at a rate, and hold back when it says "too many requests"."""

from __future__ import annotations

import threading
from pathlib import Path

import click
import jobs
from website import Site

import callboard

HERE = Path(__file__).resolve().parent
SLOTS = 8


@click.command(help=__doc__)
@click.option(
    "--work",
    type=click.Path(file_okay=False, path_type=Path),
    default=HERE / "work",
    help="Folder for the jobs' store.",
)
@click.option("--pages", type=click.IntRange(1, 10_000), default=200, show_default=True)
@click.option("--rate", type=click.IntRange(1, 10_000), default=200, show_default=True, help="Requests a second.")
def main(work: Path, pages: int, rate: int) -> None:
    """Start the site and a worker, push the workflow, and wait for its result."""
    work = work.resolve()
    work.mkdir(parents=True, exist_ok=True)
    for old in work.glob("jobs.db*"):
        old.unlink()
    store = f"sqlite:///{work / 'jobs.db'}"
    queue = callboard.connect(store)
    with callboard.Client(store) as client:
        client.limit_key(jobs.SITE, running=SLOTS, rate=rate, per=1)
    config = callboard.WorkerConfig(concurrency=SLOTS, executor="thread", log_level="error")
    with Site(pages) as site, callboard.Worker(queue, config):
        threading.Thread(target=site.serve_forever, daemon=True).start()
        try:
            click.echo(queue.result(queue.push(jobs.crawl(site.lists))))
        finally:
            site.shutdown()
    click.echo(
        f"the site served {len(site.served):,} pages in {site.served.total():,} answers, and refused "
        f"{len(site.refused):,} with 429"
    )


if __name__ == "__main__":
    main()
