"""Index a folder of documents with an embedding model, and find the passages that answer a question."""

from __future__ import annotations

import hashlib
import textwrap
from contextlib import closing
from pathlib import Path

import click
import jobs
import numpy as np

import callboard

HERE = Path(__file__).resolve().parent
SUFFIXES = (".md", ".rst", ".txt", ".pdf")
MATCHES = 3
REPORT_S = 5


@click.command(help=__doc__)
@click.option(
    "--folder",
    type=click.Path(exists=True, file_okay=False, resolve_path=True, path_type=Path),
    default=HERE.parents[1] / "docs",
    help="The documents. Defaults to callboard's manual.",
)
@click.option("--ask", default="What happens to a job that runs too long?", show_default=True)
@click.option(
    "--work",
    type=click.Path(file_okay=False, resolve_path=True, path_type=Path),
    default=HERE / "work",
    help="Folder for the index and the jobs' store.",
)
@click.option("--slots", type=click.IntRange(1, 64), default=4, show_default=True)
def main(folder: Path, ask: str, work: Path, slots: int) -> None:
    """Bring the index up to date, and search it."""
    documents, failed = find_documents(folder)
    if not documents:
        raise click.ClickException(f"{folder} has no readable file that ends with {', '.join(SUFFIXES)}")
    click.echo(f"Loading {jobs.MODEL}")
    try:
        question = jobs.embed(ask)
    except OSError as error:
        raise click.ClickException(f"the model can't be downloaded from Hugging Face: {error}") from error
    work.mkdir(parents=True, exist_ok=True)
    with closing(jobs.open_index(work / "index.db")) as index:
        known = {digest for (digest,) in index.execute("SELECT DISTINCT digest FROM passages")}
        new = {digest: path for digest, path in documents.items() if digest not in known}
        click.echo(f"{len(documents):,} different documents, {len(new):,} to index")
        failed += index_all(new, work, slots) if new else 0
        found = [
            (np.frombuffer(vector, np.float32) @ question, documents[digest], text)
            for digest, text, vector in index.execute("SELECT digest, text, vector FROM passages")
            if digest in documents
        ]
    click.echo(f"\n{ask}")
    for score, path, text in sorted(found, reverse=True)[:MATCHES]:
        click.echo(f"\n{score:.2f}  {click.format_filename(path.relative_to(folder))}")
        click.echo(textwrap.indent(textwrap.fill("".join(filter(str.isprintable, text)), 100), " " * 6))
    if failed:
        raise click.ClickException(f"{failed:,} of the documents could not be indexed; the reasons are above")


def find_documents(folder: Path) -> tuple[dict[str, Path], int]:
    """Return the documents by the digest of their content, and the number of unreadable ones."""
    found, failed = {}, 0
    for path in sorted(folder.rglob("*")):
        if path.suffix.lower() in SUFFIXES and path.is_file():
            try:
                found.setdefault(hashlib.sha256(path.read_bytes()).hexdigest(), path)
            except OSError as error:
                click.echo(error)
                failed += 1
    return found, failed


def index_all(documents: dict[str, Path], work: Path, slots: int) -> int:
    """Run a job for each document, and return the number of those that failed."""
    queue = callboard.connect(f"sqlite:///{work / 'jobs.db'}")
    ids = {
        queue.push(jobs.index_document.bind(path, digest, work / "index.db")): path
        for digest, path in documents.items()
    }
    config = callboard.WorkerConfig(concurrency=slots, executor="thread", log_level="error", stop_grace=1)
    with callboard.Worker(queue, config):
        return sum(
            not follow(queue, job_id, f"[{number}/{len(ids)}] {click.format_filename(path.name)}")
            for number, (job_id, path) in enumerate(ids.items(), 1)
        )


def follow(queue: callboard.Queue, job_id: str, label: str) -> bool:
    """Print a job's progress until it ends, and return True if it has completed."""
    while True:
        try:
            click.echo(f"{label}: {queue.result(job_id, timeout=REPORT_S):,} passages")
        except callboard.ResultTimeout:
            progress = queue.job(job_id).progress
            click.echo(f"{label}: {progress[0] if progress else 0:.0%}")
        except callboard.JobFailed:
            click.echo(f"{label} failed: {queue.job(job_id).error}")
            return False
        else:
            return True


if __name__ == "__main__":
    main()
