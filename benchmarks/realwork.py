"""Real work: jobs that are pushed one by one, with keys, tenants, steps and workflows. All of them are empty."""

from __future__ import annotations

from dataclasses import dataclass

MEASURE = "real"


@dataclass(frozen=True)
class Shape:
    """One kind of backlog.

    Attributes:
        name: its results are `real NAME`, `real cpu NAME` and `real push NAME`.
        title: as the tables have it.
        push: the function of a contender's module that pushes it. It gets the numbers to mark, and a group's name.
        units: jobs or steps of one push.
        groups: how many keys or tenants there are; 0: one for each push.
    """

    name: str
    title: str
    push: str
    units: int = 1
    groups: int = 0

    def pushes(self, units: int) -> int:
        """Return how many pushes make about so many jobs or steps."""
        return max(1, units // self.units)


SHAPES = (
    Shape("plain", "pushed one by one", "push_plain"),
    Shape("tenants", "100 tenants", "push_tenant", groups=100),
    Shape("keys", "100 keys", "push_key", groups=100),
    Shape("own key", "a key each", "push_own_key"),
    Shape("serial", "one serial key", "push_serial", groups=1),
    Shape("steps", "steps, 10 a job", "push_steps", units=10),
    Shape("chain", "chains of 3", "push_chain", units=3),
    Shape("chord", "1,000 and a callback", "push_chord", units=1_001),
)
WAITS = {"receive": "from `send` to the job's next line", "run": "a `job.run`"}
"""Titles by the function that pushes such a job. It marks one number before its wait, and the next one after it."""
