"""`callboard history`: run time by job type."""

from __future__ import annotations

import pasts
from clikit import Place

from callboard.core.monitoring.rollups import KeyUse


def test_history_shows_the_costliest_job_types_against_yesterday(tmp_path):
    place = Place(tmp_path)
    with place.client as client:
        place.push("boom", "--app", "shop")  # which makes the store
        assert "no job is known to have run in the last hour" in place.run("history").err
        then = client.store.store_now_ms() // 60_000 - 5
        pasts.write(
            client.store,
            [
                pasts.pools_minute(then, [("pay", "charge", 7, 6.4, 3, "Timeout"), ("mail", "send\x1b[2J", 32, 0.5)]),
                pasts.keys_minute(then, {"stripe": KeyUse(10, 1_653)}),
                pasts.pools_minute(then - 1_440, [("pay", "charge", 10, 0.4)]),
            ],
        )
    output = place.ok("history", COLUMNS="140")
    lines = [" ".join(line.split()) for line in output.splitlines()]
    assert lines[0] == "charge takes 80 % of all job time in the last hour"
    assert lines[3] == "charge 80 % 10 6.6 s 30 % 16 times as long as yesterday Timeout pay"
    assert (lines[-1], "\x1b" in output) == ("stripe 10 10 1,653", False)
    week = place.run("history", "--span", "week", "--json").json
    charge = week["jobs"][0]
    assert (week["minutes"], week["compared_with"]) == (2, "the week before")
    assert [charge[key] for key in ("completed", "errors", "took_s", "compared")] == [17, {"Timeout": 3}, 68, None]
    assert place.run("history", "--span", "year").code == 2
