"""The soak test's verdicts: on the ledger, and on growth."""

from collections import Counter
from statistics import mean
from typing import NamedTuple

MEMORY_MB_PER_MINUTE_MAX = 0.05
STORE_GROWTH_MAX = 1.15
"""From the third quarter of the run to the fourth. A store that keeps everything grows by 1.4."""


class Sample(NamedTuple):
    minute: float
    leader_mb: float
    store_mb: float


def ledger_errors(lines, expected, repeats_max):
    """Return what is wrong with the effects. A kill may repeat the step that each slot was running."""
    counts = Counter(lines)
    ticks = {line for line in counts if line.startswith("tick ")}
    errors = [f"missing effect: {line}" for line in sorted(expected - counts.keys())]
    errors += [f"unexpected effect: {line}" for line in sorted(counts.keys() - expected - ticks)]
    if (repeats := len(lines) - len(counts)) > repeats_max:
        errors.append(f"{repeats} effects were repeated; the kills explain at most {repeats_max}")
    return errors if ticks else [*errors, "the cron job never ran"]


def last_quarters(samples):
    """Return the means of the third and the fourth quarter."""
    half, three_quarters = len(samples) // 2, len(samples) * 3 // 4
    return [
        Sample(*map(mean, zip(*part, strict=True))) for part in (samples[half:three_quarters], samples[three_quarters:])
    ]


def growth_errors(samples):
    """Return what still grows in the second half."""
    third, fourth = last_quarters(samples)
    errors = []
    if (slope := (fourth.leader_mb - third.leader_mb) / (fourth.minute - third.minute)) > MEMORY_MB_PER_MINUTE_MAX:
        errors.append(f"the leader's memory grows by {slope:.2f} MB a minute")
    if fourth.store_mb > third.store_mb * STORE_GROWTH_MAX:
        errors.append(f"the store grew from {third.store_mb:.2f} to {fourth.store_mb:.2f} MB")
    return errors
