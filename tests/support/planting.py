"""Planting a bug in Python code, and checking without running it that it still fits that code."""

from __future__ import annotations

import dis
import inspect
import re
from functools import cache
from inspect import Parameter
from types import FunctionType, MethodType

import pytest
from kit import ROOT

from callboard.core.definitions.signatures import signature_of


class CheckedPatch(pytest.MonkeyPatch):
    """A patch that refuses a function which can't stand for the one that it replaces."""

    def setattr(self, target, name, *value, **options):
        if value:
            check_fits(inspect.getattr_static(target, name, None), *value)
        super().setattr(target, name, *value, **options)


def check_fits(original, mutant):
    """Fail if the mutant refuses the original's arguments, or uses a private attribute that the source lacks."""
    if not (inspect.isfunction(original) and isinstance(mutant, FunctionType | MethodType)):
        return
    stale = f"{mutant.__qualname__} no longer fits {original.__qualname__}"
    assert _takes_arguments_of(original, mutant), f"{stale}{signature_of(original)}"
    used = {one.argval for one in dis.get_instructions(mutant) if one.opname.endswith(("_ATTR", "_METHOD"))}
    gone = [name for name in used if re.match(r"_[^_]", name) and name not in private_names()]
    assert not gone, f"{stale}: the source has no {gone}"


def _takes_arguments_of(original, mutant):
    """Return whether the mutant takes all arguments, with the optional ones given either by position or by name."""
    parameters = signature_of(original).parameters.values()
    positional = [one for one in parameters if one.kind <= Parameter.POSITIONAL_OR_KEYWORD]
    named = [one for one in parameters if one.kind is Parameter.KEYWORD_ONLY]
    required = sum(one.default is Parameter.empty for one in positional)
    for count in range(required, len(positional) + 1):
        try:
            signature_of(mutant).bind(*positional[:count], **{one.name: one for one in positional[count:] + named})
        except TypeError:
            continue
        return True
    return False


@cache
def private_names():
    """Return all words of the source that begin with an underscore."""
    paths = [path for folder in ("core", "backends", "actors", "bootstrap") for path in (ROOT / folder).rglob("*.py")]
    return {name for path in paths for name in re.findall(r"_(?<!\w_)\w+", path.read_text())}
