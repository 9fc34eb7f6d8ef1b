"""A wheel built from the running callboard, however it was installed, so that an image gets the same code."""

from __future__ import annotations

import base64
import hashlib
import zipfile
from importlib.metadata import distributions
from pathlib import Path
from typing import TYPE_CHECKING, Final

from callboard.config.version import VERSION
from callboard.core.errors import UsageError

if TYPE_CHECKING:
    from collections.abc import Iterator

NAME: Final = f"callboard-{VERSION}-py3-none-any.whl"
_INFO: Final = f"callboard-{VERSION}.dist-info"
_WHEEL: Final = "Wheel-Version: 1.0\nGenerator: callboard\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
_OF_INSTALLATION: Final = {"RECORD", "INSTALLER", "REQUESTED", "WHEEL", "direct_url.json", "uv_cache.json"}
_PACKAGE: Final = Path(__file__).parent.parent


def write_wheel(path: Path) -> None:
    """Write the wheel. Raises FileExistsError if the file exists, UsageError if callboard's metadata is missing."""
    files = list(_files())
    record: list[str] = []
    with path.open("xb") as file, zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, data in files:
            _add(archive, name, data)
            digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
            record.append(f"{name},sha256={digest},{len(data)}")
        _add(archive, f"{_INFO}/RECORD", "\n".join([*record, f"{_INFO}/RECORD,,", ""]).encode())


def _add(archive: zipfile.ZipFile, name: str, data: bytes) -> None:
    """Add a file with a world-readable mode, which matters if the wheel is unpacked by hand."""
    entry = zipfile.ZipInfo(name)
    entry.external_attr = 0o100644 << 16
    archive.writestr(entry, data, zipfile.ZIP_DEFLATED)


def _files() -> Iterator[tuple[str, bytes]]:
    """Yield the name and content of each file in the wheel."""
    for path in sorted(_PACKAGE.rglob("*")):
        if path.is_file() and "__pycache__" not in path.parts:
            yield f"callboard/{path.relative_to(_PACKAGE).as_posix()}", path.read_bytes()
    # A build leaves an egg-info in the checkout, which can come first on sys.path.
    installed = next((one for one in distributions(name="callboard") if one.read_text("METADATA") and one.files), None)
    if installed is None:
        raise UsageError("can't make a wheel: this callboard has no dist-info folder; install it with pip or uv")
    for file in installed.files or ():
        if file.parts[0].endswith(".dist-info") and file.name not in _OF_INSTALLATION:
            yield "/".join((_INFO, *file.parts[1:])), Path(str(file.locate())).read_bytes()
    yield f"{_INFO}/WHEEL", _WHEEL.encode()
