"""examples/monitoring/alerts.yml, by Prometheus's own tool: each alert fires when it should, and no other one does.

Series have a value for each minute, as promtool writes them: `1x9` is ten times 1, `_x9` nine minutes without any.
"""

from __future__ import annotations

import re
from contextlib import closing
from typing import NamedTuple

import pytest
import servers
from kit import ROOT

pytestmark = pytest.mark.slow

RULES = ROOT / "examples" / "monitoring" / "alerts.yml"
FIRING = 'sum by (alertname, queue, name) (count_over_time(ALERTS{alertstate="firing"}[%ds]))'
END = 64
"""Minutes of the longest story."""


def series(metric, values, node="n1", **labels):
    named = {"instance": node, "job": "callboard", **labels}
    text = ",".join(f'{name}="{value}"' for name, value in named.items())
    return {"series": f"callboard_{metric}{{{text}}}", "values": values}


def during(first, last, value):
    """From one minute to another; a number, or `600+60` for one that grows each minute."""
    return f"{'_ ' * first}{value}x{last - first} stale"


def node(name="n1", first=0, last=END, *, leads=1, store=1, up_s=86_400):
    values = {"node_leads": leads, "store_up": store, "node_uptime_seconds": f"{up_s}+60"}
    return [series(metric, during(first, last, value), name) for metric, value in values.items()]


def queue(leader="n1", first=0, last=END, *, name="mail", **metrics):
    """Return a queue's metrics: by default it has slots and no waiting jobs."""
    metrics = {
        "slot": 0,
        "limit": 0,
        "step": 0,
        "wait_s": 0,
        "step_s": 0,
        "paused": 0,
        "closed": 0,
        "stalled": 0,
        "slots": 4,
        "behind_failure": 0,
    } | metrics
    rows = [
        *(("jobs_waiting", reason, {"reason": reason}) for reason in ("slot", "limit", "step")),
        ("jobs", "slot", {"state": "ready"}),
        ("queue_wait_seconds", "wait_s", {}),
        ("slots", "slots", {}),
        ("longest_wait_seconds", "step_s", {"reason": "step"}),
        *((f"queue_{flag}", flag, {}) for flag in ("paused", "closed", "stalled", "behind_failure")),
    ]
    return [series(metric, during(first, last, metrics[key]), leader, queue=name, **more) for metric, key, more in rows]


def ended(values, outcome="failed", by="n1", name="charge"):
    return [series("jobs_ended_total", values, by, queue="mail", name=name, outcome=outcome)]


def deploys(every, until, **metrics):
    """Each so many minutes another node leads, after a minute in which none did."""
    return [
        one
        for first in range(0, until + 1, every)
        for part in (node, lambda *term: queue(*term, **metrics))
        for one in part(f"n{first}", first, first + every - 2)
    ]


class Story(NamedTuple):
    """A scenario, the one alert that it fires in each minute from `first` to `last`, and its end."""

    series: list[dict[str, str]]
    alert: str = ""
    first: int = 0
    last: int = 12
    over: int = 0


WAIT, UNSERVED, PAUSED = (
    f'alertname="Callboard{name}",queue="mail"' for name in ("JobsWait", "NoNodeServes", "PausedQueueFills")
)
FAIL, LOST = (f'alertname="CallboardJobs{name}",queue="mail",name="charge"' for name in ("Fail", "Lost"))
NOBODY, AWAY = 'alertname="CallboardNobodyLeads"', 'alertname="CallboardStoreAway"'
STORIES = {
    "nothing is wrong": Story(
        [
            *node(),
            *node("n2", leads=0),
            series("store_up", "1 1 0 1x61", "away for a moment"),
            *queue(name="busy", slot=5_000, limit=200, wait_s=590),
            *queue(name="days", step=3, step_s=200_000),
            *queue(name="closed", slot=9, slots=0, closed=1),
            *queue(name="empty, unserved", slots=0),
            *queue(name="empty, paused", paused=1),
            *ended("0+900x64", "completed"),
            *ended("0+90x64", "retried"),
            *ended("0x19 9x44"),
            *ended("0x19 9x44", name="send"),
            *ended("0x19 3x44", "lost"),
        ],
        last=62,
    ),
    **{
        f"the store warns of {kind}": Story(
            [*node(), series("store_warning", "1x64", kind=kind)], f'alertname="Callboard{name}"', 5
        )
        for kind, name in (
            ("snapshot", "SnapshotHeld"),
            ("pruning", "PruningLags"),
            ("refused", "JobsRefused"),
            ("durability", "StoreNearLimit"),
            ("connections", "StoreNearLimit"),
            ("memory", "StoreNearLimit"),
        )
    },
    "deploys": Story(deploys(4, 12, slot=50, wait_s=30)),
    "all nodes are dead": Story([*node(last=2), *queue(first=2, last=2, slot=9, slots=0)], NOBODY, 4),
    "and the board tells of the queues": Story(
        [*node("board", leads=0), *queue("board", slot=9, slots=0, wait_s=900)], NOBODY, 1, 7
    ),
    "the store is away": Story([*node(leads=0, store=0), *node("n2", leads=0, store=0)], AWAY, 1, 3),
    "for one node": Story([*node(), *queue(), *node("n2", leads=0, store=0)], AWAY, 1, 3),
    "a queue is stalled": Story(
        [*node(), *queue(slot=9, wait_s=900, stalled=1)], 'alertname="CallboardQueueStalled",queue="mail"', 1
    ),
    "jobs wait for a slot": Story([*node(), *queue(slot=9, wait_s="480+60")], WAIT, 8),
    "for a limit, through deploys": Story(deploys(4, 12, limit=200, wait_s=900), WAIT, 5),
    "until the next leader finds them done": Story(
        [*node(last=6), *queue(last=6, slot=9, wait_s=900), *node("n2", 7), *queue("n2", 7)], WAIT, 5, 8, 10
    ),
    "behind a step that failed": Story([*node(), *queue(step=3, step_s="480+60", behind_failure=1)], WAIT, 8),
    "no node serves them, through deploys": Story(deploys(4, 12, limit=9, slots=0, wait_s=900), UNSERVED, 5),
    "a paused queue fills, through deploys, and has no node": Story(
        deploys(25, 62, limit=7, paused=1, slots=0, wait_s=900), PAUSED, 60, 62
    ),
    "jobs fail on two nodes": Story(
        [*node(), *node("n2", leads=0), *ended("0x10 6x53"), *ended("0x10 6x53", by="n2")], FAIL, 11, 19, 21
    ),
    "before a new node is first read": Story(
        [*node(), *node("n2", 2, leads=0, up_s=10), *ended(during(2, END, 40), by="n2")], FAIL, 2, 11, 13
    ),
    "in a queue that is not their own": Story([*node(), *ended(during(11, END, 40))], FAIL, 11, 20, 22),
    "they failed before Prometheus began, or before it could not read their node": Story(
        [
            *node(),
            *ended("500x64"),
            series("node_uptime_seconds", "9000 9060 stale _x11 9840+60x50", "n2"),
            *ended("500 500 stale _x11 500x50", by="n2"),
        ],
        last=16,
    ),
    "processes die": Story([*node(), *ended("0x10 4x53", "lost")], LOST, 11, 13),
}


def fired(first, last, alert):
    """That this alert fires in each of these minutes, and no other one in any."""
    minutes = last - first + 1
    return {
        "expr": FIRING % (minutes * 60 - 30),
        "eval_time": f"{last}m",
        "exp_samples": [{"labels": f"{{{alert}}}", "value": minutes}] if alert else [],
    }


def evaluations(story):
    """Prometheus 2 has one value more in a range than Prometheus 3: so nothing is said of the minute before `over`."""
    yield fired(story.first, story.last, story.alert)
    if story.first:
        yield fired(0, story.first - 1, "")
    if story.over:
        yield fired(story.over, story.over, "")


def test_each_scenario_fires_only_its_own_alert():
    tests = [
        {"name": name, "interval": "1m", "input_series": story.series, "promql_expr_test": list(evaluations(story))}
        for name, story in STORIES.items()
    ]
    with closing(servers.prometheus([], RULES)) as prometheus:
        done = prometheus.test_rules(tests)
    assert done.returncode == 0, done.stdout + done.stderr


def test_each_alert_has_a_story_and_they_are_few():
    alerts = re.findall(r"- alert: (\w+)", RULES.read_text())
    assert set(alerts) == {story.alert.split('"')[1] for story in STORIES.values() if story.alert}
    assert len(alerts) <= 12
