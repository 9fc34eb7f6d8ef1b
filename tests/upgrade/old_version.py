"""The released versions of callboard: their source, packed here, runs on today's dependencies, alembic among them.

A clone may lack their commits, so they are not taken from there. `python old_version.py` repacks them.
"""

from __future__ import annotations

import io
import subprocess
import tarfile
from pathlib import Path

HERE = Path(__file__).parent
RELEASES = FIRST, SECOND = ("bd7c242", "40637f4")
"""By their commits: their version numbers do not identify them."""
BEFORE_1_0 = "097b9287"
"""A commit of 0.2.0.dev0 whose stores need no migration."""
SINCE_1_0 = V1_0, V1_1, V1_2, V1_3, V1_4, V1_5 = (
    "54a949fb",
    "c44886c6",
    "1e68a9ed",
    "a29fc1f3",
    "f09c288b",
    "3528eff2",
)
"""The commits of 1.0.0 to 1.5.0, which are taken from git's history."""
LAST = SINCE_1_0[-1]
"""The only one whose programs and nodes are compared with today's. Of the others, only the stored data counts."""
PLACES = {"bootstrap": "callboard", **{name: f"callboard/{name}" for name in ("core", "actors", "backends")}}
"""Their folders' locations after installation (setup.cfg)."""


def archive_of(release: str) -> Path:
    """The file here."""
    return HERE / f"callboard-{release}.tar.xz"


def from_history(release: str) -> dict[str, bytes] | None:
    """Its files as installed, or None where this clone does not have the commit."""
    done = subprocess.run(
        ["git", "archive", release, *PLACES], cwd=HERE.parent.parent, capture_output=True, check=False
    )
    if done.returncode:
        return None
    with tarfile.open(fileobj=io.BytesIO(done.stdout)) as archive:
        files = {
            tuple(member.name.split("/", 1)): archive.extractfile(member).read()
            for member in archive
            if member.isfile()
        }
    return {f"{PLACES[top]}/{rest}": content for (top, rest), content in files.items()}


def packed(release: str) -> dict[str, bytes]:
    """The same from the file here."""
    with tarfile.open(archive_of(release)) as archive:
        return {member.name: archive.extractfile(member).read() for member in archive}


def lay_out(folder: Path, files: dict[str, bytes]) -> None:
    """Write these files below a folder."""
    for name, content in files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)


def unpack(folder: Path, release: str = FIRST) -> dict[str, str]:
    """Lay it out in a folder; the variables of a process that is to import it."""
    lay_out(folder, packed(release) | {"sitecustomize.py": (HERE / "old_sitecustomize.py").read_bytes()})
    return {"PYTHONPATH": str(folder)}


def pack(release: str) -> None:
    """Write the file here."""
    with tarfile.open(archive_of(release), "w:xz", preset=9) as archive:
        for name, content in sorted(from_history(release).items()):
            about = tarfile.TarInfo(name)
            about.size = len(content)
            archive.addfile(about, io.BytesIO(content))


if __name__ == "__main__":
    for each in RELEASES:
        pack(each)
