"""Warnings about programs that have worked without them. Such a warning must not stop a program after an upgrade."""

from __future__ import annotations

import warnings
from functools import lru_cache


def warn_or_log(message: str, *, stacklevel: int) -> None:
    """Issue a UserWarning or, where warnings are errors, log it. `stacklevel` is that of `warnings.warn`."""
    try:
        warnings.warn(message, stacklevel=stacklevel + 1)
    except UserWarning:
        _log_once(message)


@lru_cache(maxsize=1_000)
def _log_once(message: str) -> None:
    import logging  # noqa: PLC0415 - keeps a producer's import fast

    logging.getLogger("callboard").warning("%s", message)
