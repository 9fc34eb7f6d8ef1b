"""Signatures and annotations of users' code, which may name what is defined later, or only for type checkers."""

from __future__ import annotations

import inspect
from annotationlib import Format, get_annotations
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable


def signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Return a callable's signature. An undefined name in it is a `ForwardRef`. Raises TypeError or ValueError."""
    return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)  # noqa: TID251 - the one call that is allowed


def annotations_of(owner: object) -> dict[str, Any]:
    """Return the annotations of a function, or those in a class's own body. An undefined name is a `ForwardRef`."""
    return get_annotations(owner, format=Format.FORWARDREF)
