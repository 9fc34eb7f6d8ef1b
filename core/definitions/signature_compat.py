"""What a job's arguments need of its function, and how nodes tell which needs theirs meet.

While code is deployed, nodes have several forms of one job. Arguments that don't fit a node's function are refused
before any of the job runs, and the job waits on a shelf (`core/leader/unroutable.py`) for a node whose function takes
them. What such a function must be like is a *need*, a short text:

| need | the function |
|---|---|
| `language` | takes this argument |
| `day:date` | reads this argument as that type |
| `order.note` | reads this field of a dataclass that is the argument `order` |
| `=order` | needs these arguments, and no others |
| `#2` | takes so many arguments by place |

A session registers a mark for each need that its node meets. Marks look like those of payload keys
(`core/storage/key_fingerprints.py`), so leaders that know nothing of needs give these jobs to the right nodes, too.
`core/definitions/argument_fit.py` compares functions and arguments.
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final

from callboard.core.definitions.annotations import AS_ANNOTATED

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from callboard.core.definitions.job_spec import JobSpec

JUST: Final = "="
"""Begins the need of a function that requires no other arguments."""
PLACES: Final = "#"
"""Begins the need of one that takes so many by place."""
AS: Final = ":"
"""Stands before the type that an argument is read as."""
A_FUNCTION: Final = "a function that "
"""Begins what is missing where no node's function meets a need."""
FIELD: Final = "."
"""Stands before a field of the type that an argument has."""
_MARK: Final = "~k"
_LETTERS: Final = "ghijklmnopqrstuvGHIJKLMNOPQRSTUV"
"""None is a digit of a key's id, so no mark is both."""
_JOB_LETTERS: Final = 3
_NEED_LETTERS: Final = 5


def marks(spec: JobSpec) -> Iterator[str]:
    """What a session registers of a job that its node defines."""
    return (mark(spec.name, need) for need in (*spec.fields, *spec.meets))


@lru_cache(maxsize=4096)
def mark(name: str, need: str) -> str:
    """The mark of who meets a need of the jobs of this name."""
    return f"{_of_job(name)}{_letters(f'{name}{chr(0)}{need}', _NEED_LETTERS)}"


def is_need(known: str) -> bool:
    """Whether this is the mark of a need, among all that a session registers."""
    return known.startswith(_MARK) and all(letter in _LETTERS for letter in known[len(_MARK):])


def of_job(found: Iterable[str], name: str) -> Iterator[str]:
    """Those of these marks that may be a need's of this job."""
    begins = _of_job(name)
    return (one for one in found if one.startswith(begins))


def fault(need: str) -> str:
    """What is wrong with a call of a function that does not meet this need."""
    if need.startswith(JUST):
        return f"{need[1:].replace(',', ', ') or 'no arguments'} given, and it needs more"
    if need.startswith(PLACES):
        return f"it does not take {need[1:]} arguments by place"
    name, _, field = need.partition(FIELD)
    if field:
        return f"{name} has no field {field!r} here"
    name, _, kind = need.partition(AS)
    return f"{name} can't be read as {kind}, which it was pushed as" if kind else f"it takes no argument {name!r}"


def in_words(need: str) -> str:
    """What a function does that meets this need, behind "a function that"."""
    if need.startswith(JUST):
        return f"is content with {need[1:].replace(',', ', ') or 'no arguments'}"
    if need.startswith(PLACES):
        return f"takes {need[1:]} arguments by place"
    name, _, field = need.partition(FIELD)
    if field:
        return f"reads {field} in argument {name}"
    name, _, kind = need.partition(AS)
    return f"takes argument {name}" if not kind or kind == AS_ANNOTATED else f"reads argument {name} as {kind}"


@lru_cache(maxsize=4096)
def _of_job(name: str) -> str:
    return _MARK + _letters(name, _JOB_LETTERS)


def _letters(text: str, count: int) -> str:
    from hashlib import sha256  # noqa: PLC0415 - OpenSSL takes 3 MiB, and children rarely need a mark

    number = int.from_bytes(sha256(text.encode()).digest()[:_NEED_LETTERS], "big")
    return "".join(_LETTERS[number >> 5 * place & 31] for place in range(count))
