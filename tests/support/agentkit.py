"""The agent libraries for a process of a test's own. They are not in .venv: requirements/agents.in says why."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pinned
from kit import ROOT

if TYPE_CHECKING:
    from pathlib import Path

CASES = ROOT / "tests" / "agents"


def import_path() -> list[str]:
    """Return the folders of the libraries and of the scripted agents. The first call installs the libraries."""
    return [pinned.packages("agents"), str(CASES)]


def variables(*more: Path) -> dict[str, str]:
    """Return the variables with which a process has the libraries, and neither traces nor a provider's key."""
    return {
        "PYTHONPATH": os.pathsep.join([*import_path(), *map(str, more)]),
        "PYTHONDONTWRITEBYTECODE": "",
        "OPENAI_AGENTS_DISABLE_TRACING": "1",
        "OPENAI_API_KEY": "",
        "PYDANTIC_AI_NO_BANNER": "1",
        "PYDANTIC_AI_NO_VERSION_CHECK": "1",
    }
