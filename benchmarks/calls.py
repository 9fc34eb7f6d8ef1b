"""The call-and-wait loads: a program starts a job and waits for its result, as a web handler does."""

from __future__ import annotations

from dataclasses import dataclass

MANY = 64
CALLERS = (1, MANY)
SLOTS = 200


@dataclass(frozen=True)
class Load:
    """One kind of call.

    Attributes:
        name: for `--measures`, and in the names of its results.
        function: the function of a contender's module that makes the call. A contender without it is left out.
        children: how many child jobs run at once.
        one_key: whether all callers share a key.
    """

    name: str
    title: str
    function: str
    children: int = 0
    one_key: bool = False


LOADS = (
    Load("plain", "returns its argument", "call_plain"),
    Load("steps", "three steps", "call_steps"),
    Load("entity", "adds 1 to the state of its own key", "call_add"),
    Load("hot", "the same, all on one key", "call_add", one_key=True),
    Load("child", "waits for one child", "call_child"),
    Load("fanout", "waits for 20 children", "call_fanout", children=20),
)
GATHER = Load("gather", "gathered children", "call_fanout", children=1_000)
"""A single call. Its results have the number of children where the others have that of the callers."""
MEASURES = frozenset(load.name for load in (*LOADS, GATHER))
UNITS = ("rate", "ms", "cpu", "statements", "commits")


def metric(load: str, count: int, unit: str) -> str:
    """Return the name of a result."""
    return f"call {load} {count} {unit}"
