"""The verdict on a ledger."""

from itertools import pairwise
from typing import NamedTuple


class Effect(NamedTuple):
    kind: str
    number: int | str
    host: str
    began_s: float
    ended_s: float


class Excuse(NamedTuple):
    """A time in which a host's effects may go unrecorded by the store, and so happen again. None is any host."""

    host: str | None
    from_s: float
    until_s: float

    def covers(self, effect):
        return self.host in {None, effect.host} and self.from_s <= effect.ended_s <= self.until_s


def repeated(effects):
    """Return the effects that happened again later."""
    last = {one[:2]: one for one in effects}
    return [one for one in effects if last[one[:2]] is not one]


def ledger_errors(effects, expected, excuses=(), optional=frozenset()):
    """Compare effects, in the order of their ends, with the expected pairs of kind and number."""
    seen = {one[:2] for one in effects if one.kind != "tick"}
    twice = {one[:2] for one in repeated(effects)}
    # A node that was cut off may end its run after the run that replaced it.
    excused = {one for one in effects if one[:2] in twice and any(excuse.covers(one) for excuse in excuses)}
    errors = [f"missing: {one}" for one in sorted(expected - seen - optional)]
    errors += [f"unexpected: {one}" for one in sorted(seen - expected)]
    errors += [f"repeated without a cause: {one}" for one in repeated([one for one in effects if one not in excused])]
    holders = {}
    for one in effects:
        if one.kind in {"keyed", "deposit"} and one not in excused:
            holders.setdefault("one" if one.kind == "keyed" else one.number % 2, []).append(one)
    return errors + [
        f"a key was held twice: {first}, {second}"
        for runs in holders.values()
        for first, second in pairwise(runs)
        if second.began_s < first.ended_s
    ]


def stalled_s(effects, from_s, until_s):
    """Return the longest time of this span in which no job began."""
    starts = sorted(one.began_s for one in effects if from_s < one.began_s < until_s)
    return max(after - before for before, after in pairwise((from_s, *starts, until_s)))
