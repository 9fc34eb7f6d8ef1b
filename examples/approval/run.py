"""Claims for expenses wait for an answer: a third is approved, a third refused, and the rest is left to you."""

from __future__ import annotations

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
    help="Folder for the book.",
)
@click.option("--claims", type=click.IntRange(1, 10_000), default=3, show_default=True)
@click.option("--wait", type=click.FloatRange(0), default=2.0, show_default=True, help="Seconds that you have.")
def main(work: Path, claims: int, wait: float) -> None:
    """Push the claims, answer some, and say what came of each."""
    work = work.resolve()
    work.mkdir(parents=True, exist_ok=True)
    book = work / "book.txt"
    book.unlink(missing_ok=True)
    queue = callboard.connect()
    ids = []
    for number in range(claims):
        answer = (True, False, None)[number % 3]
        deadline_s = wait if answer is None else ANSWERED_S
        claim_id = jobs.claim.push(f"person {number}", 20 + number, str(book), deadline_s, PAYDAY_S)
        ids.append(claim_id)
        if answer is None:
            click.echo(f"yours, for {wait:g} s: callboard send {claim_id} approved")
        else:
            queue.send(claim_id, "approved", answer)  # it is kept if the job does not wait yet
    click.echo("Waiting for the node in this folder: callboard node --app jobs")
    for number, outcome in enumerate(queue.results(ids)):
        click.echo(f"person {number}: {outcome}")
    click.echo(f"what was done, each thing once, is in {book}")


if __name__ == "__main__":
    main()
