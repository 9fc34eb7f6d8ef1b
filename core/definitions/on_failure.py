"""`@job(on_failure=...)`: a function's counterpart of `Job.failed`."""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any

from callboard.core.definitions.calls import called_by
from callboard.core.definitions.signatures import signature_of
from callboard.core.errors import InvalidArgument, InvalidJob
from callboard.core.text.printable import quoted

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.definitions.calls import Callee


def check_on_failure(job: str, handler: object, callee: Callee) -> None:
    """Check that the handler can be called, long before a job fails. Raises InvalidArgument, InvalidJob."""
    if not callable(handler):
        raise InvalidArgument(f"on_failure must be a function (error, **arguments), not {quoted(handler)}")
    if any(inspect.isgeneratorfunction(one) or inspect.isasyncgenfunction(one) for one in called_by(handler)):
        raise InvalidJob(f"the on_failure of job {job!r} is a generator, with a yield: a call would run nothing of it")
    if callee.outer is not None:  # a decorator may supply some of the job's arguments
        return
    try:
        signature = signature_of(handler, follow_wrapped=False)
    except ValueError:  # it is written in C
        return
    names = [one.name for one in callee.signature.parameters.values() if one.kind is not one.VAR_KEYWORD]
    bind = signature.bind if len(names) == len(callee.signature.parameters) else signature.bind_partial
    try:
        bind(None, **dict.fromkeys(names))
    except TypeError as error:
        raise InvalidJob(
            f"the on_failure of job {job!r} gets the error, and the job's arguments by name ({error}): "
            "give it the parameters (error, /, **arguments)"
        ) from error


def failure_arguments(signature: inspect.Signature, arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return a call's arguments by name, with the defaults of those that it left out."""
    found = dict(arguments)
    for one in signature.parameters.values():
        if one.kind is one.VAR_KEYWORD:
            found |= found.pop(one.name, {})
        elif one.kind is one.VAR_POSITIONAL:
            found.setdefault(one.name, [])
        elif one.default is not one.empty:
            found.setdefault(one.name, one.default)
    return found
