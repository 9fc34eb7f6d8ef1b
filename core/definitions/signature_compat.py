"""Routing of jobs to nodes whose function accepts their arguments.

During a deployment, nodes may have different signatures for one job. A node rejects arguments that don't fit before any
of the job runs. The job is then unroutable (`core/leader/unroutable.py`) until a node's function accepts them. A
requirement on that function is a *need*, written as a short string:

| need | the function |
|---|---|
| `language` | takes this argument |
| `day:date` | reads this argument as that type |
| `order.note` | reads this field of a dataclass that is the argument `order` |
| `=order` | needs these arguments, and no others |
| `#2` | takes this many positional arguments |

A session registers a mark (a short hash) for each need that its node meets. Marks have the format of payload key
fingerprints (`core/storage/payload_keys.py`), so the leader routes by both alike.
`argument_fit.py` compares functions and arguments.
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final

from callboard.core.definitions.annotations import AS_ANNOTATED

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from callboard.core.definitions.job_spec import JobSpec

JUST: Final = "="
"""The prefix of a need for a function that requires no other arguments."""
POSITIONAL: Final = "#"
"""The prefix of a need for a number of positional arguments."""
AS: Final = ":"
"""The separator between an argument and its type."""
A_FUNCTION: Final = "a function that "
"""The start of the description of a need that no node meets."""
FIELD: Final = "."
"""The separator between an argument and one of its fields."""
_MARK: Final = "~k"
_LETTERS: Final = "ghijklmnopqrstuvGHIJKLMNOPQRSTUV"
"""An alphabet without hex digits, so that no mark collides with a key fingerprint."""
_JOB_LETTERS: Final = 3
_NEED_LETTERS: Final = 5


def marks(spec: JobSpec) -> Iterator[str]:
    """Return the marks that a session registers for one of its node's jobs."""
    return (mark(name, need) for name in spec.names for need in (*spec.fields, *spec.meets))


@lru_cache(maxsize=4096)
def mark(name: str, need: str) -> str:
    """Return the mark for one need of the named job."""
    return f"{_of_job(name)}{_letters(f'{name}{chr(0)}{need}', _NEED_LETTERS)}"


def is_need(known: str) -> bool:
    """Return True if a name that a session registers is the mark of a need."""
    return known.startswith(_MARK) and all(letter in _LETTERS for letter in known[len(_MARK) :])


def of_job(found: Iterable[str], name: str) -> Iterator[str]:
    """Return the marks that may belong to needs of the named job."""
    begins = _of_job(name)
    return (one for one in found if one.startswith(begins))


def fault(need: str) -> str:
    """Describe the mismatch between a call and a function that does not meet its need."""
    if need.startswith(JUST):
        return f"{need[1:].replace(',', ', ') or 'no arguments'} given, and it needs more"
    if need.startswith(POSITIONAL):
        return f"it does not take {need[1:]} positional arguments"
    name, _, field = need.partition(FIELD)
    if field and AS not in name:
        return f"{name} has no field {field!r} here"
    name, _, kind = need.partition(AS)
    return f"{name} can't be read as {kind}, which it was pushed as" if kind else f"it takes no argument {name!r}"


def in_words(need: str) -> str:
    """Describe a need as the continuation of "a function that"."""
    if need.startswith(JUST):
        return f"can be called with {need[1:].replace(',', ', ') or 'no arguments'}"
    if need.startswith(POSITIONAL):
        return f"takes {need[1:]} positional arguments"
    name, _, field = need.partition(FIELD)
    if field and AS not in name:
        return f"reads {field} in argument {name}"
    name, _, kind = need.partition(AS)
    return f"takes argument {name}" if not kind or kind == AS_ANNOTATED else f"reads argument {name} as {kind}"


@lru_cache(maxsize=4096)
def _of_job(name: str) -> str:
    return _MARK + _letters(name, _JOB_LETTERS)


def _letters(text: str, count: int) -> str:
    from hashlib import sha256  # noqa: PLC0415 - OpenSSL takes 3 MiB, and worker processes rarely need a mark

    number = int.from_bytes(sha256(text.encode()).digest()[:_NEED_LETTERS], "big")
    return "".join(_LETTERS[number >> 5 * position & 31] for position in range(count))
