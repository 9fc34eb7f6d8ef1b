"""`callboard key`, `Client.stop_key` and what `why` says of a stop."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from clikit import Place
from kit import eventually

from callboard.control.commands import this_user
from callboard.core.errors import InvalidArgument
from callboard.core.kv.values import Change
from callboard.core.limits.key_capacity import RateWindow
from callboard.core.limits.stored_admission import put_spent


@pytest.mark.slow
def test_a_key_is_stopped_by_a_command_and_starts_again_by_itself_under_the_next_leader(tmp_path):
    place = Place(tmp_path)
    with place.client as client:
        with place.node("--executor", "thread", "--queue", "emails:2") as node:
            node.wait_event("dispatcher.term_begun")
            client.limit_key("smtp", running=2)
            output = place.run("key", "stop", "smtp", "--for", "1h", "--reason", "503 from their side")
            assert "smtp is stopped until" in output.out
            ids = [client.push_named("send_email", {"to": f"u{n}"}, limit="smtp") for n in range(3)]
            why = place.run("why", ids[2], "--json").json
            assert "key smtp is stopped until" in str(why)
            assert "503 from their side; `callboard key start smtp`" in str(why)
            (row,) = place.run("key", "list", "--json").json
            assert (row["waiting"], row["running"], row["limit"]["running"], row["called_by"], row["stop"]["by"]) == (
                3,
                0,
                2,
                ["send_email"],
                this_user(),
            )
            assert "smtp is stopped until" in place.ok("key", "list")
        assert not (tmp_path / "sent.txt").exists()
        client.stop_key("smtp", until=2.0, replace=True)
        with place.node("--executor", "thread", "--queue", "emails:2"):
            eventually(lambda: client.store.counts(["emails"])[0].completed == 3, 30, "all have run")
        assert (client.stopped_keys(), place.ok("limit", "--key", "smtp").strip()) == ({}, "smtp: 2 at once")


def test_a_shorter_stop_ends_a_longer_one_only_if_it_says_so(tmp_path, caplog):
    place = Place(tmp_path)
    with place.client as client:
        client.stop_key("bank", reason="wrong accounts")
        client.stop_key("bank", until=600, reason="503")
        assert "key bank stays stopped until further notice" in caplog.text
        output = place.run("key", "stop", "bank", "--for", "1h")
        assert "bank is stopped until further notice" in output.out
        assert "--replace" in output.err
        place.ok("key", "stop", "bank", "--for", "1h", "--replace")
        assert client.stopped_keys()["bank"].until_ms is not None


def test_a_throttled_key_is_listed_and_can_be_started(tmp_path):
    place = Place(tmp_path)
    with place.client as client:
        window = RateWindow(until_ms=client.store.store_now_ms() + 86_400_000)
        client.store.apply_changes([Change([put_spent("api:7", window.pack())])])
    assert "api:7 is throttled by a job" in place.ok("key", "list")
    (row,) = place.run("key", "list", "--json").json
    assert [one["key"] for one in row["throttled"]] == ["api:7"]
    assert "api:7 starts again" in place.ok("key", "start", "api:7")
    assert "throttled" not in place.ok("key", "list")


def test_wrong_or_doubtful_input_is_reported(tmp_path):
    place = Place(tmp_path)
    with place.client as client:
        client.limit_key("stripe", running=3)
        assert "did you mean" in place.run("key", "stop", "strpe").err
        assert "stripe was not stopped" in place.ok("key", "start", "stripe")
        assert "strpe starts again" in place.ok("key", "start", "strpe")
        place.ok("key", "stop", "account:*", "--until", (datetime.now(UTC) + timedelta(days=1)).isoformat())
        assert "stays stopped with its key prefix account:*" in place.ok("key", "start", "account:1")
        for wrong in (("--until", "soon"), ("--until", "2001-01-01"), ("--for", "1m", "--until", "2030-01-01")):
            assert place.run("key", "stop", "stripe", *wrong).code == 2
        for key, how in (
            ("a*b", {}),
            ("", {}),
            ("stripe", {"until": datetime(2030, 1, 1)}),  # noqa: DTZ001 - that is wrong
            ("stripe", {"until": 0}),
            ("stripe", {"reason": "x" * 201}),
        ):
            with pytest.raises(InvalidArgument):
                client.stop_key(key, **how)
        assert list(client.stopped_keys()) == ["account:*"]


def test_input_with_two_readings_is_warned_of_in_one_line(tmp_path):
    place = Place(tmp_path)
    with place.client as client:
        client.limit_key("bank", running=1)
        year = datetime.now(UTC).year + 1
        output = place.run("key", "stop", "bank", "--until", f"{year}-01-31T14:30")
        assert (output.code, output.err.count("\n"), "has no time zone, and is read as UTC" in output.err) == (
            0,
            1,
            True,
        )
        assert client.stopped_keys()["bank"].until_ms == datetime(year, 1, 31, 14, 30, tzinfo=UTC).timestamp() * 1000
        assert not place.run("key", "stop", "bank", "--until", f"{year}-01-31T14:30Z").err
        client.limit_hours("calls", "09:00-05:00")
        output = place.run("limit", "calls", "--open", "9-5")
        assert (output.code, "write 09:00-17:00" in output.err) == (2, True)
        with pytest.raises(InvalidArgument, match="09:00-17:00"):
            client.limit_hours("calls", "9-5")
        assert client.hours("calls").open == "09:00-05:00"
        output = place.run("push", "send_email", "--app", "shop", "--arg", "to=a", "--limit", "2/s")
        assert (output.code, "set no rate" in output.err) == (2, True)


def test_commands_that_refuse_a_debounced_job_do_not_deny_that_it_exists(tmp_path):
    place = Place(tmp_path)
    job_id = place.ok(
        "push", "send_email", "--app", "shop", "--arg", "to=a", "--unique", "k", "--debounce", "1h"
    ).strip()
    assert "still being debounced" in place.run("send", job_id, "go").err
    assert "still being debounced" in place.run("replay", job_id, "--app", "shop").err
    assert "it is delayed" in place.run("failed", "show", job_id).err
