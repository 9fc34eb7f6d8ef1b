"""When alerts begin and end."""

from callboard.core.monitoring.alerts import OF_A_KIND_MAX, Alerts, advance
from callboard.core.monitoring.problems import Problem

FAILING = Problem("failing", "warning", "mail keeps failing: 9 of 9", ("default",), "mail", deploy="v2")
UNAVAILABLE = Problem("unavailable", "critical", "the store can't be reached")


def play(problems_at, seconds):
    """Look every ten seconds; return the alerts with their times."""
    state, sent = Alerts(), []
    for now_s in range(0, seconds, 10):
        state, alerts = advance(state, problems_at(now_s), now_s)
        sent += [(now_s, alert) for alert in alerts]
    return sent


def brief(sent):
    return [(now_s, alert.kind, alert.resolved) for now_s, alert in sent]


def test_problem_has_one_alert_that_begins_and_one_that_ends_though_its_figures_change():
    later = Problem("failing", "warning", "mail keeps failing: 500 of 500", ("other",), "mail")
    sent = play(lambda now_s: [FAILING] if now_s < 100 else [later] * (now_s < 300), 600)
    assert [(now_s, alert.message, alert.queue, alert.name) for now_s, alert in sent] == [
        (0, "mail keeps failing: 9 of 9; it began after deploy v2", "default", "mail"),
        (360, "Resolved: mail keeps failing: 9 of 9; it began after deploy v2", "default", "mail"),
    ]


def test_what_an_operator_has_chosen_is_no_alert():
    assert play(lambda _: [Problem("paused", "healthy", "mail is paused", ("mail",))], 100) == []


def test_failover_is_no_alert_and_a_lasting_lack_of_a_leader_is_one_for_all_its_stalls():
    leader, stall = Problem("leader", "warning", "no node leads"), Problem("stalled", "critical", "", ("mail",))
    assert play(lambda now_s: [leader] * (now_s < 30), 200) == []
    assert brief(play(lambda _: [leader, stall], 200)) == [(30, "leader", False)]
    assert brief(play(lambda _: [stall], 200)) == [(0, "stalled", False)]


def test_flapping_problem_is_soon_one_open_alert():
    assert brief(play(lambda now_s: [FAILING] * (now_s % 40 == 0), 86_400)) == [(0, "failing", False)]
    every_five_minutes = play(lambda now_s: [FAILING] * (now_s % 300 == 0), 86_400)
    assert [alert.resolved for _, alert in every_five_minutes] == [False, True] * 3 + [False]


def test_problem_that_returns_after_hours_ends_as_quickly_as_the_first():
    sent = play(lambda now_s: [FAILING] * (now_s in {0, 7_200}), 8_000)
    assert [now_s for now_s, _ in sent] == [0, 70, 7_200, 7_270]


def test_outage_of_the_store_resolves_no_other_problem():
    sent = play(lambda now_s: [UNAVAILABLE] if 10 <= now_s < 200 else [FAILING], 400)
    assert brief(sent) == [(0, "failing", False), (40, "unavailable", False), (260, "unavailable", True)]


def test_thousand_problems_of_a_kind_are_a_few_alerts():
    stalls = [Problem("stalled", "critical", f"q{number} is stalled", (f"q{number}",)) for number in range(1_000)]
    sent = [alert for _, alert in play(lambda now_s: [*stalls, FAILING] * (now_s < 100), 300)]
    assert [alert.kind for alert in sent] == (["stalled"] * (OF_A_KIND_MAX + 1) + ["failing"]) * 2
    assert sent[OF_A_KIND_MAX].message.startswith("there are more problems like this")
