"""Make thumbnails of a folder of pictures, one job each. Without a folder, it paints some pictures first."""

from __future__ import annotations

import random
import sys
from pathlib import Path

import click
import jobs
from PIL import Image, ImageDraw

import callboard

HERE = Path(__file__).resolve().parent
PICTURES = (".jpg", ".jpeg", ".png", ".gif", ".webp", ".bmp", ".tiff")
SEED = 7


@click.command(help=__doc__)
@click.argument("pictures", type=click.Path(exists=True, file_okay=False, path_type=Path), required=False)
@click.option(
    "--work",
    type=click.Path(file_okay=False, path_type=Path),
    default=HERE / "work",
    help="Folder for the thumbnails.",
)
@click.option("--count", type=click.IntRange(1, 1_000), default=40, show_default=True, help="Pictures to paint.")
def main(pictures: Path | None, work: Path, count: int) -> None:
    """Push a job for each picture, and say what came of it."""
    work = work.resolve()
    (work / "thumbnails").mkdir(parents=True, exist_ok=True)
    for old in work.glob("thumbnails/*.jpg"):
        old.unlink()
    if pictures is None:
        pictures = work / "pictures"
        paint_all(pictures, count)
    sources = sorted(path for path in pictures.iterdir() if path.suffix.lower() in PICTURES)
    if not sources:
        click.echo(f"there is no picture in {pictures}", err=True)
        sys.exit(2)
    make_all(sources, work / "thumbnails")


def make_all(sources: list[Path], target: Path) -> None:
    """Push the jobs, wait for them, and print those that failed."""
    queue = callboard.connect()
    ids = queue.push_many(
        jobs.make_thumbnail.bind(str(path.resolve()), str(target / f"{path.name}.jpg")) for path in sources
    )
    click.echo("Waiting for the node in this folder: callboard node --app jobs --queue thumbnails")
    failed = []
    with click.progressbar(ids, label="Thumbnails", show_pos=True) as bar:
        for job_id in bar:
            try:
                queue.result(job_id)
            except callboard.JobFailed:
                failed.append(queue.job(job_id))
    click.echo(f"\n{len(ids)} files: {len(ids) - len(failed)} thumbnails in {target}, {len(failed)} failed.")
    for job in failed:
        click.echo(f"  {Path(job.arguments['source']).name}: {job.error_kind}: {job.error}")


def paint_all(folder: Path, count: int) -> None:
    """Paint pictures of several kinds and sizes, and break three files."""
    folder.mkdir(exist_ok=True)
    draw = random.Random(SEED)  # noqa: S311 - pictures, no secrets
    kinds = ("jpg", "png", "webp", "gif")
    for number in range(count):
        size = (draw.randrange(300, 2_000), draw.randrange(300, 2_000))
        paint(size, draw).save(folder / f"picture-{number:03}.{kinds[number % len(kinds)]}")
    whole = (folder / "picture-000.jpg").read_bytes()
    (folder / "broken-cut.jpg").write_bytes(whole[: len(whole) // 3])
    (folder / "broken-empty.png").write_bytes(b"")
    (folder / "broken-text.gif").write_text("This is no picture.\n")


def paint(size: tuple[int, int], draw: random.Random) -> Image.Image:
    """One picture: circles on a plain ground."""
    picture = Image.new("RGB", size, colour(draw))
    pen = ImageDraw.Draw(picture)
    for _ in range(12):
        x, y, r = draw.randrange(size[0]), draw.randrange(size[1]), draw.randrange(20, 250)
        pen.ellipse((x - r, y - r, x + r, y + r), fill=colour(draw))
    return picture


def colour(draw: random.Random) -> tuple[int, int, int]:
    """Any colour."""
    return draw.randrange(256), draw.randrange(256), draw.randrange(256)


if __name__ == "__main__":
    main()
