"""A virtual environment for each peer: their pins clash. Installed by pip into a cache folder at first use.

The pins are in `peers/NAME.txt`, from `peers/NAME.in`, by `make lock`.
"""

from __future__ import annotations

import hashlib
import os
import re
import subprocess
import sys
from pathlib import Path

PINS = Path(__file__).parent / "peers"
_INSTALL_S = 600.0
_OURS = "callboard"


class Unavailable(Exception):
    """Raised when a peer can't be had, or does not run; says why."""


def python_of(name: str) -> Path:
    """The interpreter of a peer's own environment, made if need be; callboard's is the one that runs this.

    Raises:
        Unavailable: Raised when it can't be installed here.
    """
    if name == _OURS:
        return Path(sys.executable)
    from servers.packages import install_once  # noqa: PLC0415 - from tests/, which places.py adds to the path

    pins = PINS / f"{name}.txt"
    python = f"{Path(sys.executable).resolve()}\n{sys.version_info[:2]}\n"
    key = hashlib.sha256(python.encode() + pins.read_bytes()).hexdigest()[:12]
    home = cache() / f"{name}-{key}"

    def install() -> None:
        run([sys.executable, "-m", "venv", str(home)])
        # The pins have all that is needed; pip would look for `psycopg[pool]` among them, which stands there as two.
        run(
            [
                str(home / "bin" / "python"),
                "-m",
                "pip",
                "--disable-pip-version-check",
                "--quiet",
                "--no-input",
                "install",
                "--no-deps",
                "--require-hashes",
                "-r",
                str(pins),
            ]
        )

    install_once(home, install)
    return home / "bin" / "python"


def cache() -> Path:
    """Return the folder of the environments."""
    home = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    return home / "callboard-bench" / "peers"


def versions(python: Path) -> dict[str, str]:
    """Return the installed packages, by name."""
    code = "import importlib.metadata as m; [print(each.name.lower(), each.version) for each in m.distributions()]"
    return dict(line.replace("_", "-").split() for line in run([str(python), "-c", code]).splitlines())


def run(command: list[str]) -> str:
    """Return a command's output. Raise Unavailable if it fails."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=_INSTALL_S, check=True)
    except subprocess.CalledProcessError as error:
        raise Unavailable(redacted_reason(error.stderr)) from error
    except (subprocess.TimeoutExpired, OSError) as error:
        raise Unavailable(redacted_reason(str(error))) from error
    return done.stdout


def redacted_reason(text: str) -> str:
    """Return the last line of a program's output, without addresses: results are published."""
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return re.sub(r"\b[a-z+]+://\S+", "<address>", lines[-1] if lines else "it said nothing")[:200]


def lock() -> None:
    """Pin all peers again, with hashes: `make lock` calls this."""
    uv = str(Path(sys.executable).with_name("uv"))
    command = [uv, "pip", "compile", "--quiet", "--generate-hashes", "--python", sys.executable, *sys.argv[1:]]
    for source in sorted(PINS.glob("*.in")):
        files = map(os.path.relpath, (source.with_suffix(".txt"), source))  # the pins say where they come from
        run([*command, "--custom-compile-command", "make lock", "--output-file", *files])


if __name__ == "__main__":
    lock()
