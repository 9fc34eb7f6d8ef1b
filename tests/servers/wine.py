"""Python for Windows under Wine, with a virtual environment in which this tree is installed."""

from __future__ import annotations

import hashlib
import os
import platform
import re
import shutil
import struct
import subprocess
import sys
import tempfile
import threading
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from kit import ROOT

from servers.condaforge import create
from servers.packages import Missing, cache, install_once, locked, run

if TYPE_CHECKING:
    from collections.abc import Iterator

VERSION = (ROOT / ".python-version").read_text().strip()
"""The one that the lock is made for."""
LOCK = ROOT / "requirements" / "windows.txt"
VENV = r"C:\my project\.venv"
"""With a space, as in C:\\Users\\Ada Lovelace."""
_PACKAGES = {"bootstrap": "", "core": "core", "actors": "actors", "backends": "backends"}
"""As in setup.cfg."""
_RUN_S = 600.0
_LEFT_S = 15.0
"""For what a program has started to end after it."""


def windows_path(path: Path) -> str:
    """Return Wine's path for a local file."""
    return "Z:" + str(path).replace("/", "\\")


def _forwarder(name: str, target: str) -> bytes:
    """A DLL without code, whose one function is another DLL's: headers, and a section that is its table of exports."""
    at, size = 0x1000, 0x200
    exports = struct.pack("<12x7I2IH", at + 50, 1, 1, 1, at + 40, at + 44, at + 48, at + 51 + len(name), at + 50, 0)
    exports += f"{name}\0{target}\0".encode()
    file = struct.pack("<2s58xI4s2H12x2H", b"MZ", 64, b"PE", 0x8664, 1, 240, 0x2022)
    image = struct.pack(
        "<H22xQ2I6H4x2I4x2H36x3I120x",
        0x20B,
        0x1_8000_0000,
        at,
        size,
        6,
        0,
        0,
        0,
        6,
        0,
        2 * at,
        size,
        3,
        0x140,
        16,
        at,
        len(exports),
    )
    section = struct.pack("<8s4I12xI", b".edata", size, at, size, size, 0x4000_0040)
    return (file + image + section).ljust(size, b"\0") + exports.ljust(size, b"\0")


def _use_fallbacks(python: Path) -> None:
    """Have the standard library do without two functions that Wine 8.0 lacks: it aborts whoever calls them.

    `_wmi` calls VariantToString, for `platform`, and copying a file calls CopyFile2. A sitecustomize would not do,
    since pip hides it with its own while it builds a package.
    """
    (python / "DLLs" / "_wmi.pyd").unlink()
    for module in (python / "Lib" / "shutil.py", python / "Lib" / "pathlib" / "_os.py"):
        source = module.read_bytes()
        module.unlink()  # it may be a hard link into micromamba's cache
        module.write_bytes(re.sub(rb"""hasattr\(_winapi, ["']CopyFile2["']\)""", b"False", source))


class Windows:
    """One Wine prefix: drive C:, a registry, and its processes."""

    def __init__(self, home: Path, wine: str) -> None:
        self.home, self.wine = home, wine
        self._server = shutil.which("wineserver") or str(Path(wine).with_name("wineserver"))
        self.drive = home / "prefix" / "drive_c"
        self._packages = self.drive / "my project" / ".venv" / "Lib" / "site-packages"
        ours = {
            name: value for name, value in os.environ.items() if name in {"PATH", "HOME", "CI", "CALLBOARD_TEST_RUN"}
        }  # without DISPLAY Wine wants no screen
        self.env = ours | {
            "WINEPREFIX": str(home / "prefix"),
            "WINEDEBUG": "-all",
            "WINEDLLOVERRIDES": "mscoree=;mshtml=",
            "LANG": "C.UTF-8",
            "WINEPATH": rf"{VENV}\Scripts",
            "PIP_NO_INDEX": "1",
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
            "PIP_FIND_LINKS": windows_path(home / "wheels"),
        }

    def run(
        self, *command: str, folder: Path | None = None, timeout_s: float = _RUN_S, **env: str
    ) -> subprocess.CompletedProcess[str]:
        """A program of Windows', to its end. Its streams are pipes: Python there takes no file of Linux' for them.

        If it overruns its time, or leaves processes that hold its output, Wine restarts, and it has failed.
        """
        output: list[str] = []
        with subprocess.Popen(
            [self.wine, *command],
            cwd=folder or self.drive,
            env=self.env | env,
            text=True,
            errors="replace",
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        ) as process:
            process.stdin.close()
            reader = threading.Thread(target=output.extend, args=(process.stdout,), daemon=True)
            reader.start()
            try:
                code = process.wait(timeout_s)
                reader.join(_LEFT_S)
            except subprocess.TimeoutExpired:
                code = None
            if code is None or reader.is_alive():
                process.kill()
                self._halt()
                reader.join(_LEFT_S)
                self._boot()
                output.append(f"\nnot over within {timeout_s:g} s" if code is None else "\nit has left processes")
                code = code or 1
        return subprocess.CompletedProcess(command, code, "".join(output))

    def must(self, *command: str, folder: Path | None = None) -> str:
        """Run a program that must succeed, and return its output."""
        done = self.run(*command, folder=folder)
        assert done.returncode == 0, f"{command} ended with {done.returncode}: {done.stdout}"
        return done.stdout

    def _quietly(self, *command: str, check: bool = False) -> None:
        subprocess.run(
            command,
            check=check,
            env=self.env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            timeout=_RUN_S,
        )

    def _boot(self) -> None:
        self._quietly(self._server, "--persistent")
        self._quietly(self.wine, "wineboot", check=True)

    def _halt(self) -> None:
        self._quietly(self._server, "--kill")  # of this prefix alone
        self._quietly(self._server, "--wait")

    @contextmanager
    def booted(self) -> Iterator[None]:
        """Wine's own processes run; they would inherit the pipes of the first program, whose end nobody would see."""
        (self.home / "prefix").mkdir(exist_ok=True)
        try:
            self._boot()
            yield
        finally:
            self._halt()

    def _install(self) -> None:
        """Python, and a virtual environment with all but callboard."""
        self.home.mkdir()
        wheels = self.home / "wheels"
        with tempfile.TemporaryDirectory() as tools:  # the project's own environment may have no pip
            run([sys.executable, "-m", "venv", tools])
            run(
                [
                    f"{tools}/bin/pip",
                    "download",
                    "--quiet",
                    "--only-binary=:all:",
                    "--no-deps",
                    "--require-hashes",
                    "--platform=win_amd64",
                    f"--python-version={VERSION}",
                    f"--dest={wheels}",
                    f"--requirement={LOCK}",
                ]
            )
        with self.booted():
            create(self.drive / "Python", f"python={VERSION}", "win-64")
            _use_fallbacks(self.drive / "Python")
            self.must("winecfg", "-v", "win10")
            random = self.drive / "windows" / "system32" / "bcryptprimitives.dll"
            if not random.exists():  # Wine 8.0 has none; packages written in Rust need it: pydantic, watchfiles
                random.write_bytes(_forwarder("ProcessPrng", "advapi32.SystemFunction036"))
            self.must(r"C:\Python\python.exe", "-m", "venv", VENV)
            for wheel in wheels.glob("*.whl"):  # pip would take minutes there; it is only needed for commands
                if not wheel.name.startswith(("uvicorn-", "setuptools-")):
                    shutil.unpack_archive(wheel, self._packages, "zip")
            self.must("pip", "install", "--quiet", "--no-compile", "--no-deps", "uvicorn", windows_path(self._wheel()))

    def _wheel(self) -> Path:
        """Of this tree; for its command, callboard.exe."""
        run([sys.executable, "-m", "build", "--wheel", "--no-isolation", "--outdir", str(self.home), str(self.clone())])
        return next(self.home.glob("callboard-*.whl"))

    def clone(self) -> Path:
        """A new copy of what pip needs of the tree, on drive C:."""
        folder = self.drive / "callboard"
        shutil.rmtree(folder, ignore_errors=True)
        for name in _PACKAGES:
            _copy(name, folder / name)
        for name in ("LICENSE", "README.md", "pyproject.toml", "setup.cfg", "setup.py"):
            shutil.copy(ROOT / name, folder)
        return folder

    def _renew(self) -> None:
        """Have the installed package be the tree as it is now: pip would take minutes for that."""
        package = self._packages / "callboard"
        shutil.rmtree(package)
        for name, place in _PACKAGES.items():
            _copy(name, package / place)


def _copy(folder: str, target: Path) -> None:
    shutil.copytree(ROOT / folder, target, ignore=shutil.ignore_patterns("__pycache__"))


@contextmanager
def windows() -> Iterator[Windows]:
    """It, for the caller alone; none of its processes is left afterwards.

    Raises:
        Missing: Raised when this machine can't have it.
    """
    wine = shutil.which("wine") or shutil.which("wine64")
    if wine is None or platform.machine() != "x86_64":
        raise Missing("Python for Windows needs Wine on x86-64: apt-get install wine wine64")
    key = hashlib.sha256(LOCK.read_bytes() + VERSION.encode()).hexdigest()[:12]
    found = Windows(cache() / f"windows-{key}", wine)
    install_once(found.home, found._install)
    with locked(found.home / "in-use"), found.booted():
        found._renew()
        yield found
