"""What is printed of a day: its waits beside those of the ideal schedule, and its findings."""

import csv
import math
from collections import defaultdict

from day_oracle import FINDINGS, deliveries
from day_plan import NEVER

_ROW = "  {:<20}{:>6}  {:>7}{:>7}{:>9}    {:>12}{:>7}{:>9}"


def report_lines(plan, runs, ideal_runs, findings):
    lines = [_ROW.format("waits in seconds", "starts", "median", "p95", "longest", "ideal median", "p95", "longest")]
    waits_s, ideal_waits_s = _waits_s(runs), _waits_s(ideal_runs)
    lines += [
        _ROW.format(group, len(waits_s[group]), *_spread(waits_s[group]), *_spread(ideal_waits_s[group]))
        for group in ideal_waits_s | waits_s
    ]
    ideal_shares = deliveries(plan, ideal_runs)
    for key, share in deliveries(plan, runs).items():
        lines.append(f"  the limit delivered {share:.1%} of what it allows (ideal: {ideal_shares[key]:.1%})")
    if len(plan.nodes) > 1:
        lines.append("  busy seconds: " + ", ".join(f"{node.name} {_busy_s(runs, node):.0f}" for node in plan.nodes))
    lines += [f"  FINDING {one.kind}, {one.subject}: {one.detail} ({FINDINGS[one.kind]})" for one in findings]
    return lines


def write_runs(runs, path):
    """Write a table of all runs, in which a finding's job can be looked up."""
    with path.open("w", newline="") as file:
        table = csv.writer(file)
        table.writerow(["job", "part", "group", "due_s", "start_s", "end_s", "node"])
        for run in sorted(runs, key=lambda run: run.start_s):
            times = [f"{at_s:.3f}" for at_s in (run.due_s, run.start_s, run.end_s)]
            table.writerow([run.job.number, run.part, run.job.group, *times, run.node])


def _waits_s(runs):
    waits_s = defaultdict(list)
    for run in runs:
        suffix = ", lost" if run.repeats == "lost" else ", resumed" if run.part else ""
        waits_s[run.job.group + suffix] += [run.wait_s] if run.start_s < NEVER else []
    return waits_s


def _spread(waits_s):
    """Return the median, the 95th percentile and the maximum, as text."""
    ordered = sorted(waits_s)
    return [f"{ordered[math.ceil(share * len(ordered)) - 1]:.2f}" if ordered else "-" for share in (0.5, 0.95, 1)]


def _busy_s(runs, node):
    return sum(run.end_s - run.start_s for run in runs if run.node == node.name and run.end_s < NEVER)
