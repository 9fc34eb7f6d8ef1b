"""Programs that no release of Debian's has, from conda-forge, by micromamba: kept beside Debian's."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

from servers.packages import Missing, Programs, cache, install_once, run

if TYPE_CHECKING:
    from pathlib import Path


def conda(package: str, version: str, program: str) -> Programs:
    """A program of a package in this version, installed once.

    Raises:
        Missing: Raised when it is not here and can't be installed.
    """
    home = cache() / f"conda-{package}-{version}"
    install_once(home, lambda: create(home, f"{package}={version}"))
    return Programs({program: home / "bin" / program})


def create(home: Path, what: str, system: str = "") -> None:
    """Install a package and what it needs into a new folder; for another system, too: win-64. Raises Missing."""
    if shutil.which("micromamba") is None:
        raise Missing(
            f"{what}: comes from conda-forge, and this machine has no micromamba to install it (see "
            "https://mamba.readthedocs.io/)"
        )
    run(
        [
            "micromamba",
            "create",
            "--yes",
            "--quiet",
            "--prefix",
            str(home),
            "--override-channels",
            "--channel",
            "conda-forge",
            *([f"--platform={system}"] if system else []),
            what,
        ],
        variables={"MAMBA_ROOT_PREFIX": str(cache() / "conda")},
    )
