"""A job for each text file."""

from datetime import timedelta
from pathlib import Path

import callboard


@callboard.job(permanent=UnicodeDecodeError, result_ttl=timedelta(days=1))
def count_words(path: Path) -> int:
    """Return the number of words in a file."""
    return len(path.read_text(encoding="utf-8").split())
