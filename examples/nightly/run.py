"""A pipeline for three o'clock each night, run once now: a part for each shop, and some parts fail."""

from __future__ import annotations

import sys
from pathlib import Path

import click
import jobs

import callboard

HERE = Path(__file__).resolve().parent


@click.command(help=__doc__)
@click.option(
    "--work",
    type=click.Path(file_okay=False, path_type=Path),
    default=HERE / "work",
    help="Folder for the shops' files and the report.",
)
@click.option("--parts", type=click.IntRange(1, 1_000), default=10, show_default=True, help="Shops.")
@click.option("--broken", type=click.IntRange(0), default=1, show_default=True, help="Shops whose files are broken.")
def main(work: Path, parts: int, broken: int) -> None:
    """Write the cron entry, run it now, and say how each step went."""
    work = work.resolve()
    shops = prepare(work, parts, broken)
    queue = callboard.connect()
    scheduler = callboard.Scheduler(queue)
    scheduler.add(jobs.nightly(shops, work), "0 3 * * *", name="nightly", unique="nightly")
    scheduler.sync("nightly")
    with callboard.Client() as client:
        flow_id = client.run_entry("nightly")
    click.echo("Waiting for the node in this folder: callboard node --app jobs")
    (outcome,) = queue.results([flow_id], return_exceptions=True)
    click.echo(f"workflow {flow_id}")
    for step in queue.steps(flow_id).values():
        click.echo(f"  {step.name}: {step.done} of {step.jobs} done, {step.failed} failed")
    click.echo(f"the report: {(work / 'report.txt').read_text(encoding='utf-8').strip()}")
    if isinstance(outcome, Exception):
        click.echo(outcome, err=True)
        sys.exit(1)


def prepare(work: Path, parts: int, broken: int) -> list[Path]:
    """A file for each shop, and nothing of an earlier run."""
    work.mkdir(parents=True, exist_ok=True)
    for old in [*work.glob("shop-*.txt"), *work.glob("sum.txt"), *work.glob("report.txt")]:
        old.unlink()
    shops = [work / f"shop-{number}.txt" for number in range(parts)]
    for number, path in enumerate(shops):
        path.write_text("the till is broken\n" if number < broken else f"{number}\n100\n", encoding="utf-8")
    return shops


if __name__ == "__main__":
    main()
