"""Claims for expenses wait for an answer: a third is approved, a third refused, and the rest is left to you."""

from __future__ import annotations

import shlex
from pathlib import Path

import click
import jobs

import callboard

HERE = Path(__file__).resolve().parent
PAYDAY_S = 1.0
ANSWERED_S = 3_600.0
"""The deadline of those that this script answers."""


@click.command(help=__doc__)
@click.option(
    "--work",
    type=click.Path(file_okay=False, path_type=Path),
    default=HERE / "work",
    help="Folder for the book and the jobs' store.",
)
@click.option("--claims", type=click.IntRange(1, 10_000), default=3, show_default=True)
@click.option("--wait", type=click.FloatRange(0), default=2.0, show_default=True, help="Seconds that you have.")
def main(work: Path, claims: int, wait: float) -> None:
    """Push the claims, answer some, and say what came of each."""
    work = work.resolve()
    work.mkdir(parents=True, exist_ok=True)
    for old in [*work.glob("jobs.db*"), *work.glob("book.txt")]:
        old.unlink()
    store, book = f"sqlite:///{work / 'jobs.db'}", str(work / "book.txt")
    queue = callboard.connect(store)
    answers = {f"claim:{number}": (True, False, None)[number % 3] for number in range(claims)}
    with callboard.Worker(queue, callboard.WorkerConfig(concurrency=2, log_level="error")):
        for number, (claim_id, answer) in enumerate(answers.items()):
            deadline_s = wait if answer is None else ANSWERED_S
            queue.push(jobs.claim.bind(f"person {number}", 20 + number, book, deadline_s, PAYDAY_S), id=claim_id)
        for claim_id, answer in answers.items():
            if answer is None:
                click.echo(f"yours, for {wait:g} s: callboard send {claim_id} approved --store {shlex.quote(store)}")
            else:
                queue.send(claim_id, "approved", answer)  # it is kept if the job does not wait yet
        for claim_id, outcome in zip(answers, queue.results(list(answers)), strict=True):
            click.echo(f"{claim_id}: {outcome}")
    click.echo(f"what was done, each thing once, is in {book}")


if __name__ == "__main__":
    main()
