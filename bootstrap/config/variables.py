"""Checks that a setting has arrived: its variable is not misspelt or empty, and its value has been expanded.

A variable is checked where it is read. So a program that names its store in code, or a command that has a flag for a
setting, is free to use similar names for its own purposes.
"""

from __future__ import annotations

import re
from os.path import commonprefix
from typing import TYPE_CHECKING, Final

from callboard.core.errors import InvalidArgument, UnknownOption
from callboard.core.text.typed import REFERENCE, bare, bare_address

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

_NEVER_EMPTY: Final = {
    "CALLBOARD_STORE": "jobs would go to another store",
    "CALLBOARD_PAYLOAD_KEY": "jobs would be stored unencrypted",
    "CALLBOARD_CLUSTER_KEY": "messages would be accepted unsigned",
}
"""The variables for which a default would do harm, and that harm. For all others, empty is the same as unset."""
_WITH_FILE: Final = (*_NEVER_EMPTY, "CALLBOARD_CLUSTER", "CALLBOARD_API_KEY", "CALLBOARD_TARGET")
"""The variables whose value may instead be in the file that `VARIABLE_FILE` names."""
_ADDRESSES: Final = ("CALLBOARD_STORE", "CALLBOARD_CLUSTER", "CALLBOARD_TARGET")
_SHORT_MAX_CHARS: Final = len("CALLBOARDROLE")
"""In a name this short, another letter makes another word: CALLBOARD_RULE is no misspelling of CALLBOARD_ROLE."""
_OF_KUBERNETES: Final = re.compile(r"\w+_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP|SCTP)(_[A-Z]+)?)?)")


def forms_of(variable: str) -> tuple[str, ...]:
    """Return the variables that give the same setting as this one: itself, and its twin with or without `_FILE`."""
    plain = variable.removesuffix("_FILE")
    return (plain, f"{plain}_FILE") if plain in _WITH_FILE else (variable,)


def check_arrived(variable: str, environ: Mapping[str, str], similar: Iterable[str], otherwise: str = "") -> None:
    """Raise UsageError if a setting has no value in the environment, but was meant to have one.

    Args:
        variable: The setting's variable. A `_FILE` twin is checked with its plain form, not by itself.
        environ: The environment.
        similar: The variable's `near_misses`.
        otherwise: The address that is used without the variable. A near miss that holds it has done no harm.
    """
    forms = forms_of(variable)
    present = [form for form in forms if form in environ]
    if variable != forms[0] or any(bare(environ[form]) for form in present):
        return
    if present and variable in _NEVER_EMPTY:
        raise InvalidArgument(
            f"{' and '.join(present)} arrived empty, so {_NEVER_EMPTY[variable]}: supply the value, or remove the "
            "variable if that is what you want"
        )
    for name in similar:
        if bare_address(environ.get(name, "")) not in ("", otherwise):
            raise UnknownOption(
                f"callboard does not read the variable {name!r} (did you mean {' or '.join(forms)}?): "
                f"rename it, or if it is your own, set {variable} too"
            )


def near_misses(variable: str, names: Iterable[str]) -> list[str]:
    """Return the names that were probably meant as this variable or its twin."""
    forms = forms_of(variable)
    endings = ["SECONDS"]
    if variable in _WITH_FILE:
        endings += ["PATH"]
    if variable in _ADDRESSES:
        endings += ["URL", "URI", "DSN", "ADDRESS", "URLFILE"]
    longer = {_letters(variable) + ending for ending in endings}
    # One typing error leaves one half of the prefix whole.
    similar = {name: _letters(name) for name in names if "CAL" in name.upper() or "OARD" in name.upper()}
    return sorted(
        name
        for name, letters in similar.items()
        if name not in forms and (letters in longer or any(_is_typo(letters, _letters(form)) for form in forms))
    )


def check_expanded(value: str, what: str) -> None:
    """Raise InvalidArgument if a value still refers to a variable. The message does not show it."""
    if REFERENCE.search(value):
        raise InvalidArgument(
            f"{what} has a reference such as ${{NAME}} that nothing has expanded: write the value itself, or set that "
            "variable where the reference is expanded; a $ that belongs to a password in an address is written %24"
        )


def is_of_kubernetes(name: str) -> bool:
    """Return True for a name such as Kubernetes gives to the host or a port of a service."""
    return _OF_KUBERNETES.fullmatch(name) is not None


def _letters(name: str) -> str:
    return "".join(filter(str.isalnum, name.upper()))


def _is_typo(typed: str, meant: str) -> bool:
    """Return True if the names are equal but for one added, dropped or changed letter, or two swapped ones."""
    same = len(commonprefix([typed, meant]))  # noqa: RUF071 - of names, not of paths
    rest, wanted = typed[same:], meant[same:]
    is_added_or_dropped = rest[1:] == wanted or rest == wanted[1:]
    is_swapped = rest[:2] == wanted[:2][::-1] and rest[2:] == wanted[2:]
    is_another_word = len(meant) <= _SHORT_MAX_CHARS or typed.replace("APP", "API") == meant.replace("APP", "API")
    is_changed = rest[1:] == wanted[1:] and not is_another_word
    return is_added_or_dropped or is_swapped or is_changed
