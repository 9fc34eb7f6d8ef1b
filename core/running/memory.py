"""All that a job has done under a name, in pages: a page is written whole, and what does not fit begins the next one.

Beside the steps, under names that no step can have, stand when each was done, and the job's sleeps and waits.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.codec import ARRAY_MAX, decode, encode
from callboard.core.errors import CodecError, PayloadTooLarge
from callboard.core.running.steps import OURS, pack_steps, steps_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

DONE_AT: Final = f"{OURS}at "
"""Before a step's name: when it was done."""
SLEEP: Final = f"{OURS}sleep "
EVENT: Final = f"{OURS}event "
CHILD: Final = f"{OURS}run "
"""Before the name of a sleep, an event or a run: a `Begun`."""
PUSHED: Final = f"{OURS}pushed "
"""Before the name of a run: its job was in the store."""
FIRST: Final = f"{OURS}first "
UNDO: Final = f"{OURS}undo "
"""Before the name of a wait for the first of several, or of a compensation: a `Begun`."""
LIVE: Final = f"{OURS}live "
"""Before the name of a run: the token of the last run of the job that saw the child alive."""
FAILED: Final = f"{OURS}failed "
"""Before a call's key: its error, as `backends/executors/stepfailures.py` has it."""
TRIES: Final = f"{OURS}tries "
"""Before a call's key: the attempts of a step so far, and when the next one is due."""
ORDER: Final = f"{OURS}order "
"""Before a call's or a timeout's key: its place among the outcomes, and how many calls the job had made by then."""
DEADLINE: Final = f"{OURS}deadline "
"""Before a timeout's key: when it fires."""
DELIVERED: Final = f"{OURS}delivered"
CALLS: Final = f"{OURS}calls"
AWAITED: Final = f"{OURS}awaited"
FORGIVEN: Final = f"{OURS}forgiven"
"""Counts: outcomes with an order, calls, the most notes of one sleep, and attempts that do not count."""
LAST_WAIT: Final = f"{OURS}last wait"
"""The name of the wait from which the attempts count."""
_ROOMY_BYTES: Final = 64 << 10
"""No entry is so large that it would not fit into a page of this size: behind such a page there is no other."""


class Begun(NamedTuple):
    """What was decided when a job first came to a sleep, an event or a run.

    Attributes:
        until_ms: None: without a deadline.
        child: the id of what it runs.
    """

    since_ms: int
    until_ms: int | None = None
    child: str = ""

    def pack(self) -> bytes:
        """As it is remembered."""
        return encode(list(self))


class Did(NamedTuple):
    """A line of what a job did.

    Attributes:
        what: step, sleep, event or run.
        begun: of a step only when it was done; 0 where the version that did it kept no time.
        done: a step or run has its result.
    """

    what: str
    name: str
    begun: Begun
    done: bool


def begun_of(data: bytes) -> Begun:
    """From bytes. Raises CodecError."""
    found: Any = decode(data)
    match found:
        case [int(since_ms), int() | None as until_ms, str(child), *_]:
            return Begun(since_ms, until_ms, child)
        case _:
            raise CodecError("what the job has waited for can't be read: another program has written it")


def pack_numbers(first: int, second: int = 0) -> bytes:
    """Encode an entry of one or two numbers."""
    return encode([first, second])


def numbers_of(data: bytes | None) -> tuple[int, int]:
    """Decode such an entry; zeros for none. Raises CodecError."""
    found: Any = [0, 0] if data is None else decode(data)
    match found:
        case [int(first), int(second), *_]:
            return first, second
        case _:
            raise CodecError("what the job remembers can't be read: another program has written it")


def read_pages(page_of: Callable[[int], bytes | None]) -> list[dict[str, bytes]]:
    """All pages, one at least. Raises CodecError, and as `page_of`."""
    pages: list[dict[str, bytes]] = []
    while (data := page_of(len(pages))) is not None:
        pages.append(steps_of(data))
        if len(data) <= _ROOMY_BYTES and len(pages[-1]) < ARRAY_MAX:
            break
    return pages or [{}]


def whole(pages: Sequence[Mapping[str, bytes]]) -> dict[str, bytes]:
    """What they say together: the later one counts."""
    return {name: data for page in pages for name, data in page.items()}


def has_only_slept(names: Sequence[str], since: str) -> bool:
    """Return True if, of these entries in their order, none behind that one is a step, an event or a child."""
    return since in names and all(name.startswith(OURS) and not name.startswith((EVENT, CHILD, FIRST, FAILED, TRIES))
                                  for name in names[names.index(since) + 1 :])


def with_entries(pages: Sequence[dict[str, bytes]], new: Mapping[str, bytes]) -> list[dict[str, bytes]]:
    """The last page and those that follow it, once these are added."""
    if len(pack_steps(pages[-1], "")) > _ROOMY_BYTES:  # each further step would write all of it again
        return [pages[-1], *with_entries([{}], new)]
    if _fits(both := {**pages[-1], **new}):
        return [both]
    made = [dict(pages[-1])]
    for name, data in new.items():
        if _fits({**made[-1], name: data}):
            made[-1][name] = data
        else:
            made.append({name: data})
    return made


def _fits(page: Mapping[str, bytes]) -> bool:
    try:
        pack_steps(page, "")
    except PayloadTooLarge:
        return False
    return len(page) <= ARRAY_MAX


def deeds(memory: Mapping[str, bytes]) -> list[Did]:
    """What a job did, in the order in which it came to it. Raises CodecError."""
    kinds = {SLEEP: "sleep", EVENT: "event", CHILD: "run"}
    found: list[Did] = []
    for name, data in memory.items():
        if prefix := next((one for one in kinds if name.startswith(one)), None):
            own = name.removeprefix(prefix)
            found.append(Did(kinds[prefix], own, begun_of(data), done=prefix == CHILD and own in memory))
        elif not name.startswith(OURS) and CHILD + name not in memory:
            at = memory.get(DONE_AT + name)
            found.append(Did("step", name, Begun(0) if at is None else begun_of(at), done=True))
    return found
