"""Server programs come from this machine, or Debian's packages unpacked into a cache folder.

Nothing is installed and no service starts: apt works in a state of its own, with this machine's sources for its
release, its proxies and its keys, and `dpkg -x` unpacks the packages. Needs no root.

For this machine's release, apt is told that only the base system is installed. Otherwise it would leave out what the
machine happens to have, such as redis-tools, and the unpacked server would lack files that it looks for beside itself.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import platform
import re
import shutil
import subprocess
import tempfile
import time
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

FORCE = "CALLBOARD_TEST_SERVERS"
"""`fetch`: pass over the programs of this machine. `local`: never fetch."""
_RECIPE_VERSION = 2
"""Part of the cached folders' names: raise it when those of earlier runs must not be used."""
_DPKG_STATUS = Path("/var/lib/dpkg/status")
_APT_S = 300.0
_ELF = b"\x7fELF"
_LISTS_FRESH_S = 3_600.0
_NEVER = (
    "libllvm.*|libz3-.*|perl.*|lib.*-perl|debconf.*|ssl-cert|openssl|locales|lsb-base|sysvinit-utils|adduser|passwd|"
    "init-.*|ucf|procps|netbase"
)
"""Dependencies of Debian's packages that a test server does not need."""
_FALLBACK = """\
Types: deb
URIs: http://deb.debian.org/debian
Suites: {name} {name}-updates
Components: main
Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg

Types: deb
URIs: http://deb.debian.org/debian-security
Suites: {name}-security
Components: main
Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg
"""

_SUITE = """\
Types: deb
URIs: {mirror}
Suites: {name}
Components: main
Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg
"""
_MIRROR = "http://deb.debian.org/debian"


class Missing(Exception):
    """Raised when this machine has no such server and can't get it; says why."""


@dataclass(frozen=True)
class Recipe:
    """The way to get a server.

    Attributes:
        name: of the server.
        programs: what must be there.
        packages: Debian's; what they depend on comes along.
        places: where on a machine the programs may be beside PATH, as globs.
        skip: which dependencies are not needed, as a pattern.
        suite: the Debian release that has them, where this machine's own does not.
        files: what else must be there, such as usr/share/java/x.jar; found by its name.
        other: whether this machine's own would be the wrong version.
        unlike: what a program of this machine's with the same name says of its version, if it is another server's.
    """

    name: str
    programs: tuple[str, ...]
    packages: tuple[str, ...]
    places: tuple[str, ...] = ()
    skip: str = "-"
    suite: str = field(default="", repr=False)  # not in `repr`, which names the cached folders of the others
    files: tuple[str, ...] = field(default=(), repr=False)
    other: bool = field(default=False, repr=False)
    unlike: str = field(default="", repr=False)


def of_release(recipe: Recipe, suite: str) -> Recipe:
    """The same server of another release of Debian's, whatever this machine has; of its own where that is ""."""
    return replace(recipe, name=f"{recipe.name}-{suite}", suite=suite, other=True) if suite else recipe


@dataclass(frozen=True)
class Programs:
    """Found programs.

    Attributes:
        paths: by name.
        root: the folder that they are unpacked in; None when they are this machine's.
    """

    paths: dict[str, Path]
    root: Path | None = None
    variables: dict[str, str] = field(default_factory=dict)

    def __getitem__(self, name: str) -> str:
        return str(self.paths[name])

    def environment(self) -> dict[str, str]:
        """The variables that they need, on top of this process's."""
        return {**os.environ, **self.variables}


_found: dict[str, Programs | Missing] = {}


def find(recipe: Recipe) -> Programs:
    """A server's programs, fetched if need be; asked once a process.

    Raises:
        Missing: Raised when there are none.
    """
    if recipe.name not in _found:
        try:
            _found[recipe.name] = _find(recipe)
        except Missing as error:
            _found[recipe.name] = error
    found = _found[recipe.name]
    if isinstance(found, Missing):
        raise found
    return found


def _find(recipe: Recipe) -> Programs:
    forced = os.environ.get(FORCE, "")
    if forced != "fetch" and not recipe.other and (here := _on_this_machine(recipe)):
        return here
    if forced == "local":
        raise Missing(f"{recipe.name}: not on this machine, and {FORCE}=local")
    tools = [tool for tool in ("apt-get", "apt-config", "dpkg") if not shutil.which(tool)]
    if tools:
        lacks = ", ".join(tools)
        raise Missing(f"{recipe.name}: not on this machine, nor {lacks} to fetch it; see tests/servers/compose.yaml")
    home = cache()
    home.mkdir(parents=True, exist_ok=True)
    root = home / f"{recipe.name}-{_key(recipe)}"
    with locked(home / "lock"):
        if _unpacked(recipe, root) is None:
            shutil.rmtree(root, ignore_errors=True)  # it may be there, but damaged
            _fetch(recipe, home, root)
    unpacked = _unpacked(recipe, root)
    if unpacked is None:
        raise Missing(f"{recipe.name}: the packages in {root} lack one of {recipe.programs + recipe.files}")
    return unpacked


def _on_this_machine(recipe: Recipe) -> Programs | None:
    """All programs from one place of this machine's, or from PATH."""
    folders = [sorted(Path("/").glob(place.lstrip("/")), reverse=True) for place in recipe.places]
    usual = [os.environ.get("PATH", os.defpath), "/usr/local/sbin", "/usr/sbin", "/sbin"]
    path = os.pathsep.join([*map(str, chain(*folders)), *usual])
    paths = {name: found for name in recipe.programs if (found := shutil.which(name, path=path))}
    files = _files(recipe, Path("/"))
    if len(paths) < len(recipe.programs) or files is None or any(_is_unlike(recipe, path) for path in paths.values()):
        return None
    found = {name: Path(found).resolve() if recipe.places else Path(found) for name, found in paths.items()}
    return Programs({**found, **files})


def _is_unlike(recipe: Recipe, program: str) -> bool:
    """Return whether it only has the name: `mysqld` may be MariaDB, and `redis-server` Valkey."""
    return bool(recipe.unlike) and recipe.unlike in run([program, "--version"])


def _files(recipe: Recipe, root: Path) -> dict[str, Path] | None:
    """The files by name, if all are there."""
    found = {Path(file).name: root / file for file in recipe.files}
    return found if all(file.exists() for file in found.values()) else None


def _unpacked(recipe: Recipe, root: Path) -> Programs | None:
    kept_apart = [*root.glob("usr/lib/postgresql/*/bin"), *root.glob("usr/lib/jvm/*/bin")]
    folders = [root / "usr/bin", root / "usr/sbin", *sorted(kept_apart, reverse=True)]
    path = os.pathsep.join(map(str, folders))
    paths = {name: Path(found) for name in recipe.programs if (found := shutil.which(name, path=path))}
    files = _files(recipe, root)
    if len(paths) < len(recipe.programs) or files is None:
        return None
    libraries = [*root.glob("usr/lib/*-linux-gnu*"), *root.glob("lib/*-linux-gnu*")]
    if _loader(root) is not None:  # its programs find their libraries themselves, and /bin/sh must not
        return Programs({**paths, **files}, root)
    joined = os.pathsep.join([*map(str, libraries), *filter(None, [os.environ.get("LD_LIBRARY_PATH", "")])])
    return Programs({**paths, **files}, root, {"LD_LIBRARY_PATH": joined})


def _loader(root: Path) -> Path | None:
    """Return the loader that came with the programs, if any: those of a newer release need its C library."""
    return next(root.glob("usr/lib/*-linux-gnu*/ld-linux*.so.*"), None)


def _wrap(tree: Path, root: Path) -> None:
    """Put scripts in the programs' places that start them with the C library that came along; some start each other.

    Args:
        tree: where they are.
        root: where they will be.
    """
    loader = _loader(tree)
    if loader is None:
        return
    for program in [path for path in tree.glob("usr/**/*bin/*") if path.is_file() and not path.is_symlink()]:
        with program.open("rb") as file:
            if file.read(len(_ELF)) != _ELF:
                continue
        here = root / program.relative_to(tree)
        program.rename(program.with_name(f"{program.name}.real"))
        libraries = f"{root}/usr/lib/{loader.parent.name}"
        program.write_text(
            f'#!/bin/sh\nexec "{root / loader.relative_to(tree)}" --library-path "{libraries}" '
            f'--argv0 "$0" "{here}.real" "$@"\n'
        )  # some programs have several names, and go by them
        program.chmod(0o755)


def cache() -> Path:
    """The folder that fetched servers are kept in; as root one that others can enter, for the servers drop root."""
    home = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    if os.getuid() == 0 and not all(part.stat().st_mode & 0o001 for part in [home, *home.parents] if part.exists()):
        home = Path("/var/cache")
    return home / "callboard-tests" / "servers"


def _release() -> dict[str, str]:
    lines = Path("/etc/os-release").read_text().splitlines() if Path("/etc/os-release").exists() else []
    return {name: value.strip('"') for name, _, value in (line.partition("=") for line in lines)}


def _key(recipe: Recipe) -> str:
    release = _release()
    suite = (recipe.suite, "wrapped by name") if recipe.suite else ()
    parts = (_RECIPE_VERSION, recipe, _NEVER, release.get("ID"), release.get("VERSION_ID"), platform.machine(), *suite)
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:12]


@contextmanager
def locked(path: Path) -> Iterator[None]:
    """One process at a time; a dead one's lock is free."""
    with path.open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def install_once(home: Path, install: Callable[[], None]) -> None:
    """Ensure a completely installed folder; an interrupted installation starts again."""
    home.parent.mkdir(parents=True, exist_ok=True)
    with locked(home.with_name(f"{home.name}.lock")):
        if not (home / "whole").exists():
            shutil.rmtree(home, ignore_errors=True)
            install()
            (home / "whole").touch()


def _fetch(recipe: Recipe, home: Path, root: Path) -> None:
    """Make root appear at once, whole."""
    apt = Apt(home / (f"apt-{recipe.suite}" if recipe.suite else "apt"), recipe.suite)
    with tempfile.TemporaryDirectory(dir=home, prefix=f"{recipe.name}-") as temporary:
        debs, tree = Path(temporary, "debs"), Path(temporary, "tree")
        debs.mkdir()
        tree.mkdir(mode=0o755)
        try:
            apt.update(_LISTS_FRESH_S)
            apt.download(recipe, debs)
        except Missing:
            apt.update(0.0)  # a package that the lists name may have made way for a newer one
            apt.download(recipe, debs)
        for deb in sorted(debs.glob("*.deb")):
            run(["dpkg", "-x", str(deb), str(tree)])
        tree.chmod(0o755)  # dpkg gave it the mode of the last package's
        _relink(tree)
        _wrap(tree, root)
        tree.rename(root)


def _relink(tree: Path) -> None:
    """Links that name a whole path, such as Java's into /etc, shall lead to what was unpacked."""
    for link in (path for path in tree.rglob("*") if path.is_symlink()):
        target = link.readlink()
        inside = tree / str(target).lstrip("/")
        if target.is_absolute() and inside.exists():
            link.unlink()
            link.symlink_to(os.path.relpath(inside, link.parent))


class Apt:
    """apt with a state of its own in a folder, for this machine's release or another one of Debian's."""

    def __init__(self, folder: Path, suite: str = "") -> None:
        self._folder = folder
        for part in ("conf", "sources", "lists/partial", "cache/archives/partial"):
            (folder / part).mkdir(parents=True, exist_ok=True)
        acquire = [line for line in run(["apt-config", "dump"]).splitlines() if line.startswith("Acquire::")]
        (folder / "conf" / "acquire.conf").write_text("\n".join(acquire) + "\n")  # proxies and the like
        stanzas = _SUITE.format(mirror=mirror(), name=suite) if suite else sources()
        _renew(folder / "sources" / "servers.sources", stanzas)
        _renew(folder / "sources" / "servers.list", "" if suite else lines())
        status = _DPKG_STATUS.read_text()
        # Another release's server brings its own versions of its parts, and may conflict with a bare base system.
        is_own_release = suite in {"", _release().get("VERSION_CODENAME")}
        _renew(folder / "status", base_system(status) if is_own_release else status)
        settings = {
            "Dir::Etc::parts": folder / "conf",  # no hooks of this machine's
            "Dir::Etc::main": "/dev/null",
            "Dir::Etc::sourcelist": "/dev/null",
            "Dir::Etc::sourceparts": folder / "sources",
            "Dir::State::lists": folder / "lists",
            "Dir::State::status": folder / "status",
            "Dir::Cache": folder / "cache",
            "Debug::NoLocking": 1,  # this machine's dpkg is only read; ours is locked by `locked`
            "APT::Sandbox::User": "" if os.getuid() else "root",
        }
        text = "".join(f'{name} "{value}";\n' for name, value in settings.items())
        self._config = folder / "apt.conf"
        self._config.write_text(text)
        self._fresh = folder / "fresh"

    def update(self, fresh_s: float) -> None:
        """Fetch the lists unless they are younger than that."""
        if self._fresh.exists() and time.time() - self._fresh.stat().st_mtime < fresh_s:
            return
        self._apt("update", "-q", "--error-on=any")
        self._fresh.touch()

    def download(self, recipe: Recipe, folder: Path) -> None:
        """Download the packages, and what they need that apt takes to be missing."""
        plan = self._apt("install", "--print-uris", "--reinstall", "--no-install-recommends", *recipe.packages)
        names = re.findall(r"^'[^']+' ([^_ ]+)_\S+\.deb ", plan, re.MULTILINE)
        skip = re.compile(f"{_NEVER}|{recipe.skip}")
        needed = [name for name in names if not skip.fullmatch(name)]
        if not needed:
            raise Missing(f"{recipe.name}: apt offers none of {', '.join(recipe.packages)}")
        self._apt("download", "-q", *needed, folder=folder)

    def _apt(self, *arguments: str, folder: Path | None = None) -> str:
        return run(["apt-get", *arguments], folder, {"APT_CONFIG": str(self._config)})


def base_system(status: str) -> str:
    """Return the entries of dpkg's status file for the essential and required packages, and for what those need."""
    installed: dict[str, dict[str, str]] = {}
    for entry in status.strip().split("\n\n"):
        fields = dict(re.findall(r"^([\w-]+): (.*)$", entry, re.MULTILINE))
        if fields.get("Status", "").endswith(" installed"):
            installed[entry] = fields
    providers: dict[str, list[str]] = {}
    for entry, fields in installed.items():
        for name in _package_names(f"{fields['Package']}, {fields.get('Provides', '')}"):
            providers.setdefault(name, []).append(entry)
    base = [
        entry
        for entry, fields in installed.items()
        if fields.get("Essential") == "yes" or fields.get("Priority") == "required"
    ]
    for entry in base:  # grows as it goes
        needs = ", ".join(installed[entry].get(field, "") for field in ("Pre-Depends", "Depends"))
        for name in _package_names(needs):
            base += [provider for provider in providers.get(name, ()) if provider not in base]
    return "".join(f"{entry}\n\n" for entry in base)


def _package_names(relations: str) -> list[str]:
    """Return the names in a list such as `libc6 (>= 2.34), perl:any | awk`."""
    return re.findall(r"(?:^|[,|])\s*([a-z0-9][a-z0-9+.-]*)", relations)


def _renew(file: Path, text: str) -> None:
    """Write it unless it says so already: apt takes seconds to read its lists again if its sources are newer."""
    if not file.exists() or file.read_text() != text:
        file.write_text(text)


def run(command: list[str], folder: Path | None = None, variables: dict[str, str] | None = None) -> str:
    """Return a program's output. Raises Missing with its error message."""
    environment = {**os.environ, **(variables or {}), "LC_ALL": "C", "DEBIAN_FRONTEND": "noninteractive"}
    try:
        done = subprocess.run(
            command, cwd=folder, env=environment, capture_output=True, text=True, timeout=_APT_S, check=True
        )
    except subprocess.CalledProcessError as error:
        raise Missing(f"{' '.join(command)}: {error.stderr.strip()[-2_000:]}") from error
    except subprocess.TimeoutExpired as error:
        raise Missing(f"{' '.join(command)}: not done within {_APT_S} s") from error
    return done.stdout


def _suites() -> set[str]:
    name = _release().get("VERSION_CODENAME", "stable")
    return {name, f"{name}-updates", f"{name}-security", f"{name}/updates"}


def sources() -> str:
    """This machine's sources of its own release, in stanzas; Debian's public mirror where it has none at all."""
    found = []
    for file in sorted(Path("/etc/apt/sources.list.d").glob("*.sources")):
        text = "".join(line for line in file.read_text().splitlines(keepends=True) if not line.startswith("#"))
        for stanza in re.split(r"\n\s*\n", text):
            suites = re.search(r"^Suites:\s*(.+)$", stanza, re.MULTILINE | re.IGNORECASE)
            if suites and set(suites[1].split()) <= _suites():
                found.append(stanza.strip() + "\n")
    if not found and not lines() and _release().get("ID") == "debian":
        return _FALLBACK.format(name=_release()["VERSION_CODENAME"])
    return "\n".join(found)


def lines() -> str:
    """This machine's sources of its own release, in the older form of a line each."""
    files = [Path("/etc/apt/sources.list"), *sorted(Path("/etc/apt/sources.list.d").glob("*.list"))]
    all_lines = [line for file in files if file.exists() for line in file.read_text().splitlines()]
    pattern = re.compile(r"deb\s+(?:\[[^]]*\]\s+)?\S+\s+(\S+)\s")
    ours = [line for line in all_lines if (match := pattern.match(line)) and match[1] in _suites()]
    return "".join(f"{line}\n" for line in ours)


def mirror() -> str:
    """Return this machine's Debian mirror, which also has other releases, or else the public one."""
    name = _release().get("VERSION_CODENAME", "")
    for stanza in re.split(r"\n\s*\n", sources()):
        suites = re.search(r"^Suites:\s*(.+)$", stanza, re.MULTILINE | re.IGNORECASE)
        where = re.search(r"^URIs:\s*(\S+)", stanza, re.MULTILINE | re.IGNORECASE)
        if suites and where and name in suites[1].split() and _release().get("ID") == "debian":
            return where[1]
    found = re.search(rf"^deb\s+(?:\[[^]]*\]\s+)?(\S+)\s+{re.escape(name)}\s", lines(), re.MULTILINE)
    return found[1] if found and _release().get("ID") == "debian" else _MIRROR
