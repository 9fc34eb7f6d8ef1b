"""Warnings about programs that have worked without them. Such a warning must not stop a program after an upgrade."""

from __future__ import annotations

import warnings

from callboard.core.logged_warnings import log_once


def warn_or_log(message: str, *, stacklevel: int) -> None:
    """Issue a UserWarning or, where warnings are errors, log it. `stacklevel` is that of `warnings.warn`."""
    try:
        warnings.warn(message, stacklevel=stacklevel + 1)
    except UserWarning:
        log_once(message)
