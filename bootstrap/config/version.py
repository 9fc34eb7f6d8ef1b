"""The version, also read by setup.cfg. Reading it from the package's metadata would cost a starting node 20 ms."""

from __future__ import annotations

from typing import Final

VERSION: Final = "2.0.0"
