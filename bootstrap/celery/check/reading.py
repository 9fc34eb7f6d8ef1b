"""A project's files: its modules, and those that may start Celery or name packages."""

from __future__ import annotations

import ast
import codecs
import os
import re
import stat
import warnings
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator

FILE_MAX_BYTES: Final = 4 * 1024 * 1024
_NOT_OF_PROJECTS: Final = frozenset(
    {
        "__pycache__",
        "__pypackages__",
        "node_modules",
        "site-packages",
        "dist-packages",
        ".git",
        ".hg",
        ".svn",
        ".tox",
        ".nox",
        ".eggs",
        ".cache",
        ".mypy_cache",
        ".ruff_cache",
        ".pytest_cache",
        ".terraform",
        ".pixi",
    }
)
_OF_ENVIRONMENTS: Final = frozenset({"pyvenv.cfg", "conda-meta"})
_SCRIPT: Final = re.compile(
    r"(docker|container|proc|make|just)file.*|crontab|pipfile|.*requirements.*\.(txt|in|pip)|"
    r"(app|launch|package|.*task.*)\.json|"
    r".*\.(sh|bash|zsh|bat|cmd|ps1|service|conf|ini|cfg|ya?ml|toml|mk|tf|hcl|nomad|j2|tpl|template|dockerfile|config)"
)


class Source(NamedTuple):
    """A module's source file.

    Attributes:
        path: The path shown in findings.
        name: The import name, as far as its location implies it.
        is_package: True for an `__init__.py`.
        text: The decoded text, for word searches. The parser decodes `data` by Python's own rules.
    """

    path: str
    name: str
    is_package: bool
    data: bytes
    text: str


class Files(NamedTuple):
    """The files read from a project.

    Attributes:
        others: The texts of scripts, manifests and dependency lists, by path.
        unread: The reason, by path, why each file or folder can't be read.
    """

    sources: list[Source]
    others: dict[str, str]
    unread: dict[str, str]


def files_of(root: Path) -> Files:
    """Read the relevant files of a folder, or a single file."""
    files = Files([], {}, {})
    folder = root if root.is_dir() else root.parent
    above = _packages_above(folder)
    for path in _paths(root, files.unread):
        parts = (*above, *path.parts[len(folder.parts) :])
        is_module = path.suffix.lower() == ".py" and not any(part.startswith(".") for part in parts)
        is_known = is_module or path == root or bool(_SCRIPT.fullmatch(path.name.lower())) or _lists_packages(path)
        if path.suffix and not is_known:
            continue
        try:
            data = _read(path, is_known=is_known)
        except (OSError, ValueError) as error:
            files.unread[str(path)] = f"{type(error).__name__}: {error}"
            continue
        if is_module:
            is_package = path.stem == "__init__"
            name = ".".join(parts[:-1] if is_package else (*parts[:-1], path.stem))
            files.sources.append(Source(str(path), name, is_package, data, _text(data)))
        else:
            files.others[str(path)] = _text(data)
    return files


def tree_of(source: Source) -> ast.Module:
    """Parse a module. Raises SyntaxError, ValueError, RecursionError or MemoryError if Python can't."""
    if source.data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        raise ValueError("it is saved as UTF-16, which Python does not read: save it as UTF-8")
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # warnings about the project's code do not concern Celery
        return ast.parse(source.data, Path(source.path).name)


def _lists_packages(path: Path) -> bool:
    return path.suffix in (".txt", ".in", ".pip") and path.parent.name.startswith("req")


def _packages_above(folder: Path) -> list[str]:
    """Return the parts of the folder's dotted package name."""
    names: list[str] = []
    folder = folder.resolve()
    while folder.name and os.path.exists(folder / "__init__.py"):  # noqa: PTH110 - Path.exists raises without permission
        names.insert(0, folder.name)
        folder = folder.parent
    return names


def _read(path: Path, *, is_known: bool) -> bytes:
    """Read a file. One of unknown type is read only if it has a shebang: it could be an upload or a database."""
    if not stat.S_ISREG(path.stat().st_mode):  # a pipe would never end
        if is_known:
            raise ValueError("it is not a regular file")
        return b""
    with path.open("rb") as file:
        if not is_known and not file.peek().removeprefix(codecs.BOM_UTF8).startswith(b"#!"):
            return b""
        data = file.read(FILE_MAX_BYTES + 1)
    if len(data) > FILE_MAX_BYTES:
        raise ValueError(f"it has more than {FILE_MAX_BYTES // 1024 // 1024} MiB")
    return data


def _text(data: bytes) -> str:
    """Decode as UTF-16 (from PowerShell) or UTF-8. The words searched for are the same in all other encodings."""
    is_wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = data.decode("utf-16" if is_wide else "utf-8-sig", "replace")
    return text.replace("\r\n", "\n").replace("\r", "\n") if "\r" in text else text


def _paths(root: Path, unread: dict[str, str]) -> Iterator[Path]:
    """Yield files in a stable order, skipping virtual environments and links to folders."""

    def record_error(error: OSError) -> None:
        unread[str(error.filename)] = f"{type(error).__name__}: {error}"

    if not root.is_dir():
        yield root
        return
    inside = root.resolve()
    for name, folders, files in os.walk(root, onerror=record_error):
        folder = Path(name)
        if folder != root and not _OF_ENVIRONMENTS.isdisjoint((*folders, *files)):
            folders.clear()
            continue
        folders[:] = sorted(one for one in folders if one not in _NOT_OF_PROJECTS)
        for path in (folder / one for one in folders):
            if os.path.islink(path) and not _can_skip(path.resolve(), inside):  # noqa: PTH114 - as above
                unread[str(path)] = "it is a link to a folder elsewhere: check that one by itself"
        yield from (folder / one for one in sorted(files))


def _can_skip(target: Path, inside: Path) -> bool:
    """Return True if skipping a link to this folder misses nothing."""
    return target.is_relative_to(inside) or any(os.path.exists(target / one) for one in _OF_ENVIRONMENTS)  # noqa: PTH110 - as above
