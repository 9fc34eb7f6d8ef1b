"""Crawl a site that this script serves, at a rate, and hold back when it says "too many requests"."""

from __future__ import annotations

import threading

import click
import jobs
from website import Site

import callboard


@click.command(help=__doc__)
@click.option("--pages", type=click.IntRange(1, 10_000), default=200, show_default=True)
def main(pages: int) -> None:
    """Start the site, push the workflow, and wait for its result."""
    queue = callboard.connect()
    click.echo("Waiting for the node in this folder: callboard node --app jobs")
    with Site(pages) as site:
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
