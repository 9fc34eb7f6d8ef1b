"""The version, for setup.cfg, too: to ask the installed package's metadata takes a starting node 20 ms."""

from __future__ import annotations

from typing import Final

VERSION: Final = "0.3.0.dev0"
