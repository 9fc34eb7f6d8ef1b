"""A virtual environment for each peer: their pins clash. Installed by pip into a cache folder at first use.

The pins are in `peers/NAME.txt`, from `peers/NAME.in`, by `make lock`.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from importlib import metadata
from pathlib import Path

PINS = Path(__file__).parent / "peers"
OLDEST = {"oban": (3, 12)}
"""Peers that need a newer Python than callboard does."""
_NEWER = ("python3.14", "python3.13", "python3.12")
_INSTALL_S = 600.0
_OURS = "callboard"
_COMPILE = (
    "--quiet",
    "--generate-hashes",
    "--strip-extras",
    "--allow-unsafe",
    "--no-emit-index-url",
    "--no-emit-trusted-host",
    "--no-emit-find-links",
    "--no-emit-options",
)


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
    base = _base(name)
    key = hashlib.sha256(f"{Path(base).resolve()}\n{_version(base)}\n".encode() + pins.read_bytes()).hexdigest()[:12]
    home = cache() / f"{name}-{key}"

    def install() -> None:
        run([base, "-m", "venv", str(home)])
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


def _base(name: str) -> str:
    oldest = OLDEST.get(name, (3, 11))
    if sys.version_info >= oldest:
        return sys.executable
    on_path = [found for each in _NEWER if (found := shutil.which(each))]
    of_pyenv = sorted(map(str, Path.home().glob(".pyenv/versions/*/bin/python")), reverse=True)
    for candidate in [*filter(None, [os.environ.get("BENCH_PYTHON", "")]), *on_path, *of_pyenv]:
        try:
            if _version(candidate) >= oldest:
                return candidate
        except Unavailable:
            continue  # a program that stands for one which is not installed
    least = ".".join(map(str, oldest))
    raise Unavailable(f"needs Python {least} or later, and this machine has none (BENCH_PYTHON names one)")


def _version(python: str) -> tuple[int, ...]:
    code = "import sys; print(*sys.version_info[:2])"
    return tuple(int(part) for part in run([python, "-c", code]).split())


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
    for source in sorted(PINS.glob("*.in")):
        base = _base(source.stem)
        with tempfile.TemporaryDirectory() as folder:
            python = Path(sys.executable)
            if base != sys.executable:
                run([base, "-m", "venv", folder])
                python = Path(folder, "bin", "python")
                run([str(python), "-m", "pip", "--quiet", "install", f"pip-tools=={metadata.version('pip-tools')}"])
            run(
                [
                    str(python),
                    "-m",
                    "piptools",
                    "compile",
                    *_COMPILE,
                    *sys.argv[1:],
                    "--output-file",
                    *map(os.path.relpath, (source.with_suffix(".txt"), source)),
                ]
            )  # the pins say where they come from


if __name__ == "__main__":
    lock()
