"""Run the tests of executors and durable functions on each supported Python: `make pythons`.

Each Python comes from conda-forge, and gets the locked packages in `.venv/pythons`. Arguments such as `3.14` choose
versions, and the others go to pytest.
"""

# ruff: noqa: S603 - the commands are fixed, but for the developer's own arguments
from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from servers.condaforge import conda
from servers.packages import Missing

VERSIONS = ("3.14", "3.15")
FOLDERS = (
    "tests/unit/backends/durable",
    "tests/unit/backends/executors",
    "tests/conformance/durable",
    "tests/integration/durable",
    "tests/integration/executors",
    "tests/model",
)


def install(version: str) -> Path:
    """Return a Python of this version that has the locked packages and this tree."""
    home, uv = Path(sys.prefix, "pythons", version), Path(sys.executable).with_name("uv")
    python = home / "bin" / "python"
    if not python.exists():
        subprocess.run([conda("python", version, "python")["python"], "-m", "venv", "--without-pip", home], check=True)
    subprocess.run(
        [
            uv,
            "pip",
            "install",
            "--quiet",
            "--python",
            python,
            "--require-hashes",
            "--no-deps",
            "-r",
            "requirements/base.txt",
            "-r",
            "requirements/dev.txt",
        ],
        check=True,
    )
    subprocess.run(
        [uv, "pip", "install", "--quiet", "--python", python, "--no-deps", "--no-build-isolation", "--reinstall", "."],
        check=True,
    )
    return python


def outcome(version: str, arguments: list[str]) -> str:
    """Run the tests on one version, and say how that ended."""
    try:
        python = install(version)
    except (Missing, subprocess.CalledProcessError) as error:
        return f"could not be installed: {error}"
    done = subprocess.run([python, "-m", "pytest", "-m", "commit or ci", *FOLDERS, *arguments], check=False)
    return "failed" if done.returncode else "passed"


if __name__ == "__main__":
    others = [word for word in sys.argv[1:] if word not in VERSIONS]
    outcomes = {version: outcome(version, others) for version in [v for v in VERSIONS if v in sys.argv] or VERSIONS}
    sys.stdout.writelines(f"Python {version}: {text}\n" for version, text in outcomes.items())
    sys.exit(set(outcomes.values()) != {"passed"})
