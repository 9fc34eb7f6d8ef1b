"""What a job that was let in may do: flags in the place of its note, which the leader and nodes write.

Under a rate, to be let in is leave for one start. It counts from then on, for however long the job waits for a slot,
and for one more period from when the leader knows that it has started. So no period has more starts than the rate.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

FREE: Final = 0
"""None of its keys has a rate: it starts as often as it comes to a node."""
PENDING: Final = 1
"""It has a share of each of its keys' rates, and is not known to have started."""
USED: Final = 2
"""No further run may start: a node has taken the leave, or its keys were told to wait."""
ASKS: Final = 4
"""It came to a node again, and did not start: it is to be let in anew, before others."""
UNTOUCHED: Final = 8
"""With USED: a stop took the leave, and no node had. While the job is ready, it has cost its rates nothing."""
_FOLLOWS: Final = 16
SUCCESSOR: Final = USED | _FOLLOWS
"""All flags of a job that does not hold its key yet (`prefetch.py`); with any others it does.

To a version that knows no successors it holds its key and has no leave: that one lets fewer in, and puts it off."""
GAVE: Final = 32
"""With USED: it has completed, and its successor has its key."""
AGAIN_S: Final = 1.0
"""For so long a job that ASKS is put off. The leader takes it back into its line meanwhile, or it is so again."""
PAUSE_MIN_S: Final = 0.05
"""Of a job that asks to run again: the leader needs the time to give its keys to others."""


class Start(Enum):
    """What a node does with a job that was let in."""

    NOW = "it starts"
    TAKE = "it starts if the node can take its leave"
    ASK = "it has to be let in anew"
    FOLLOW = "it waits on the node for its key"


def start_of(flags: int, *, once: bool) -> Start:
    """Return what a node does with a job whose note has these flags.

    What is at_most_once and comes again has never started: its leave is as good as new, unless a stop has taken it.
    """
    if flags == SUCCESSOR:
        return Start.FOLLOW
    if flags & USED:
        return Start.NOW if once and not flags & UNTOUCHED else Start.ASK
    return Start.TAKE if flags & PENDING and not once else Start.NOW


def without_leave(flags: int) -> int:
    """The flags of a job that may not start any more, nor wait on its node."""
    return flags & ~_FOLLOWS | USED


def uses_key(flags: int) -> bool:
    """Whether a job that was let in is among those that its key lets run."""
    return flags != SUCCESSOR and not flags & GAVE
