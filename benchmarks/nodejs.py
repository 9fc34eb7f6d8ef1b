"""The contenders on Node.js: their pinned packages, installed by npm into a cache folder at first use."""

from __future__ import annotations

import hashlib
import json
import shutil
from pathlib import Path

import venvs

PEERS = Path(__file__).parent / "peers" / "node"
OLDEST = 26
"""As `engines` in peers/*/package.json."""
_PINS = ("package.json", "package-lock.json")


def program() -> Path:
    """Node.js. Raises Unavailable where the machine has none that is new enough."""
    found = shutil.which("node")
    if found is None or shutil.which("npm") is None:
        raise venvs.Unavailable("needs Node.js, and this machine has none")
    version = venvs.run([found, "--version"]).strip()
    if int(version.lstrip("v").partition(".")[0]) < OLDEST:
        raise venvs.Unavailable(f"needs Node.js {OLDEST} or later, not {version}")
    return Path(found)


def modules(pins: Path = PEERS) -> Path:
    """The folder of the packages that are pinned there, made if need be. Raises Unavailable."""
    from servers.packages import install_once  # noqa: PLC0415 - from tests/, which places.py adds to the path

    program()
    key = hashlib.sha256(b"".join((pins / name).read_bytes() for name in _PINS)).hexdigest()[:12]
    home = venvs.cache() / f"node-{key}"

    def install() -> None:
        home.mkdir(parents=True)
        for name in _PINS:
            shutil.copy(pins / name, home)
        venvs.run(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix", str(home)])

    install_once(home, install)
    return home / "node_modules"


def version(package: str) -> str:
    """Of an installed package."""
    return version_at(modules() / package)


def version_at(folder: Path) -> str:
    """Return the version of the package in a folder."""
    return str(json.loads((folder / "package.json").read_text())["version"])
