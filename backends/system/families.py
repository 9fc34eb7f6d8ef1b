"""Spawned worker processes and their descendants ("families"): starting, limiting and killing them per platform.

`Families` is a node's side, and makes a `Family` for each worker process. The two functions run in that process.
"""

from __future__ import annotations

import sys

if sys.platform == "win32":
    from callboard.backends.system.windows_families import Families, Family, end_own_family, take_socket
else:
    from callboard.backends.system.posix_families import Families, Family, end_own_family, take_socket

__all__ = ["Families", "Family", "end_own_family", "take_socket"]
