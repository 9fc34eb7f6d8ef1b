"""numpy, pandas, onnxruntime and the like, for a process of a test's own. requirements/native.in lists them."""

from __future__ import annotations

import pinned

PROGRAM = ("-m", "callboard")
"""A node needs a Python of its own to find them: `place.node(program=PROGRAM, **variables())`."""


def variables(lock: str = "native") -> dict[str, str]:
    """Return the variables with which a process has the libraries. The first call installs them."""
    return {
        "PYTHONPATH": pinned.packages(lock),
        "PYTHONDONTWRITEBYTECODE": "",
        "HF_HUB_DISABLE_TELEMETRY": "1",
        "ORT_DISABLE_TELEMETRY": "1",
    }
