"""`callboard key`."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import click

from callboard.cli.main import HelpGroup
from callboard.cli.options import EXIT_CODES, Seconds, client_of, common_options
from callboard.cli.output import ago, echo, echo_done, echo_json, hint, instant
from callboard.cli.tables import table
from callboard.config.sources import Config
from callboard.core.checks import did_you_mean
from callboard.core.limits.stops import describe_stop
from callboard.core.limits.wait_reason import start_command
from callboard.core.messages import StopKey
from callboard.core.records import KeyStop
from callboard.core.text.printable import count, printable, span
from callboard.reads.key_usage import VIEWS_MAX, key_uses, throttled_keys

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.limits.waiter_counts import TenantWait
    from callboard.reads.key_usage import KeyView


@click.group("key", cls=HelpGroup, invoke_without_command=True, epilog=EXIT_CODES)
def key() -> None:
    """List limit keys and their backlogs; stop or start a key in all queues.

    \b
      callboard key list
      callboard key stop stripe --for 30m --reason "503 from their side"
      callboard key start stripe

    A job gets a key with limit=KEY. `callboard limit --key` sets how many of them run.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is


@key.command("list", epilog=EXIT_CODES)
@click.option("--tenants", is_flag=True, help="Only the tenants; with --json, these in place of the keys.")
@common_options
def list_keys(*, tenants: bool, as_json: bool, **flags: Any) -> None:
    """List keys and key prefixes with their waiting and running jobs, limits and stops, and each tenant's backlog.

    \b
      callboard key list --json
      callboard key list --tenants
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    store = client_of(Config(flags)).store
    uses = key_uses(store)
    throttled = throttled_keys(store, uses)
    if unlisted := [name for name in throttled if not any(KeyStop(one.name).covers(name) for one in uses.views)]:
        uses = key_uses(store, uses.waits, unlisted)
    tenant_waits = uses.waits.tenants
    if as_json:
        keys = [_key_dict(one) | _throttled_dict(one, throttled) for one in uses.views]
        echo_json([_tenant_dict(one) for one in tenant_waits] if tenants else keys)
    else:
        if not tenants:
            _echo_keys(uses.views, uses.waits.keys.now_ms)
            _echo_throttled(throttled, uses.keys.now_ms)
        if tenant_waits:
            _echo_tenants(tenant_waits, apart=bool(uses.views) and not tenants)
        elif tenants:
            hint("no tenant has jobs that wait for a key or for their turn")
    for sentence in uses.left_out:
        hint(sentence)


def _echo_keys(views: Sequence[KeyView], now_ms: int) -> None:
    if not views:
        hint('no key is in use; a job has one by limit="stripe"')
        return
    table(
        ["KEY", "WAITING", "SINCE", "RUNNING", "LIMIT", "CALLED BY"],
        [
            [
                one.name,
                f"{one.waiting:,}",
                ago(now_ms, one.since_ms) or "-",
                f"{one.running:,}" + (f" (cost {one.cost:,})" if one.cost else ""),
                one.numbers,
                ", ".join(one.callers) or "-",
            ]
            for one in views
        ],
        cut={"CALLED BY": 20},
    )
    for one in views:
        if one.stop is not None:
            echo(f"{printable(one.name)} is {describe_stop(one.stop, now_ms)}")


def _echo_throttled(throttled: Mapping[str, int], now_ms: int) -> None:
    for name in list(throttled)[:VIEWS_MAX]:
        left = span(throttled[name] - now_ms)
        echo(printable(f"{name} is throttled by a job for {left} more; `{start_command(name)}` ends that"))
    if len(throttled) > VIEWS_MAX:
        hint(f"At least {len(throttled) - VIEWS_MAX:,} more keys are throttled.")


def _throttled_dict(view: KeyView, throttled: Mapping[str, int]) -> dict[str, Any]:
    covers = KeyStop(view.name).covers
    found = [{"key": name, "until": instant(until_ms)} for name, until_ms in throttled.items() if covers(name)]
    return {"throttled": found} if found else {}


def _echo_tenants(tenants: Sequence[TenantWait], *, apart: bool) -> None:
    if apart:
        echo()
    table(
        ["TENANT", "WAITING", "FOR"],
        [
            [
                one.name or "(all others)",
                f"{one.jobs:,}",
                ", ".join(part.what + (f" ({part.jobs:,})" if len(one.parts) > 1 else "") for part in one.parts) or "-",
            ]
            for one in tenants
        ],
        cut={"FOR": 20},
    )


def _tenant_dict(one: TenantWait) -> dict[str, Any]:
    return {
        "tenant": one.name or None,
        "waiting": one.jobs,
        "for": [{"key": part.key or None, "queue": part.queue or None, "waiting": part.jobs} for part in one.parts],
    }


@key.command("stop", epilog=EXIT_CODES)
@click.argument("name", metavar="KEY")
@click.option(
    "--for", "for_s", type=Seconds(0.001), metavar="TIME", help="Start again after this duration: 90s, 30m, 2h."
)
@click.option(
    "--until",
    metavar="WHEN",
    help="Start again at this time: 2030-01-31T14:30+01:00. Without an offset it is UTC, with a warning.",
)
@click.option("--reason", default="", metavar="TEXT", help="The reason, which is shown with the stop.")
@click.option("--replace", is_flag=True, help="Also replace a stop of this key that ends later, or has no end.")
@common_options
def stop(
    name: str, *, for_s: float | None, until: str | None, reason: str, replace: bool, as_json: bool, **flags: Any
) -> None:
    """Start no more jobs of a key, in any queue. Running jobs continue, others wait, and the key keeps its limits.

    \b
      callboard key stop stripe --for 30m --reason "503 from their side"
      callboard key stop 'account:*'

    Without a time it holds until `callboard key start`. With a * at its end, KEY is a key prefix.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    if for_s is not None and until is not None:
        raise click.UsageError("--for and --until both say when it starts again: leave one out")
    end = for_s if until is None else _parse_until(until)
    client = client_of(Config(flags))
    client.stop_key(name, until=end, reason=reason, replace=replace)
    uses = key_uses(client.store)
    view, waiting = uses.view(name), uses.behind(name)
    text = "no longer stopped" if view.stop is None else describe_stop(view.stop, uses.waits.keys.now_ms)
    echo_done(f"{name} is {text}. Waiting for it: {count(waiting, 'job')}", _key_dict(view), as_json=as_json)
    if not (waiting or view.holding or view.limit or uses.waits.counted_ms):
        suggestion = did_you_mean(name, [one.name for one in uses.views if one.name != name])
        hint(f"no job is seen with the key {name!r} just now{suggestion}")


def _parse_until(text: str) -> datetime:
    try:
        found = datetime.fromisoformat(text)
    except ValueError:
        raise click.BadParameter(
            f"{text!r} is not a date and time: write 2030-01-31T14:30+01:00, or use --for 30m", param_hint="--until"
        ) from None
    if found.tzinfo is not None:
        return found
    utc = found.replace(tzinfo=UTC)
    try:
        local = found.astimezone()
    except OverflowError, ValueError, OSError:  # a year that this system has no zone for; `stop_key` refuses it
        return utc
    remedy = (
        f"for this machine's time, run it again with --until {local.isoformat()}"
        if local != utc
        else f"add an offset to choose one, as in {utc.isoformat()}"
    )
    hint(printable(f"warning: {text!r} has no time zone, and is read as UTC; {remedy}"))
    return utc


@key.command("start", epilog=EXIT_CODES)
@click.argument("name", metavar="KEY")
@common_options
def start(name: str, *, as_json: bool, **flags: Any) -> None:
    """End the stop or `Throttled` pause of a key or key prefix. Its jobs start again, under its previous limits.

    \b
      callboard key start stripe
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    client = client_of(Config(flags))
    done = client.order(StopKey(name, stopped=False))
    if done.text:
        text = f"{name} has no stop of its own now; {done.text}"
    else:
        text = (
            f"{name} starts again"
            if done.count
            else (f"{name} was not stopped{did_you_mean(name, list(client.stopped_keys()))}")
        )
    echo_done(printable(text), {"key": name, "had_stop": bool(done.count), "stopped": bool(done.text)}, as_json=as_json)


def _key_dict(one: KeyView) -> dict[str, Any]:
    return {
        "key": one.name,
        "waiting": one.waiting,
        "since": instant(one.since_ms) or None,
        "running": one.running,
        "limit": one.limit and one.limit._asdict(),
        "called_by": list(one.callers),
        "stop": _stop_dict(one.stop),
        **({} if one.cost is None else {"cost": one.cost}),
    }


def _stop_dict(one: KeyStop | None) -> dict[str, Any] | None:
    return one and {
        "key": one.key,
        "until": instant(one.until_ms) or None,
        "reason": one.reason,
        "by": one.by,
        "since": instant(one.since_ms),
    }
