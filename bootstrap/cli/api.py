"""`callboard api`: the HTTP API and its tokens."""

from __future__ import annotations

import logging
import sys
from typing import Any

import click

from callboard.backends.extras import importing_extra
from callboard.backends.system import raise_file_limit
from callboard.cli.app_import import import_jobs
from callboard.cli.main import SubGroup
from callboard.cli.options import (
    EXIT_CODES,
    Seconds,
    client_of,
    common_options,
    setting_options,
    stop_event,
    store_options,
)
from callboard.cli.output import echo, echo_done, hint
from callboard.config.api_tokens import api_keys, make_token, now_ms
from callboard.config.sources import Config
from callboard.control.commands import this_user
from callboard.core import revocations
from callboard.core.checks import name_of
from callboard.core.errors import InvalidArgument
from callboard.core.grants import SIGNED
from callboard.core.monitoring.changes import API_REVOKE, Changed, record


@click.group("api", cls=SubGroup, invoke_without_command=True, epilog=EXIT_CODES)
@setting_options(
    "app", "api_address", "api_jobs", "api_origins", "api_rate", "api_streams_max", "api_shared_keys", "web_masks"
)
@store_options
@click.pass_context
def api(ctx: click.Context, /, **flags: Any) -> None:
    """Serve the HTTP API for browsers, webhooks and other languages.

    \b
      callboard api --app myapp.jobs
      callboard api --app myapp.jobs --job refund --origin https://shop.example.org

    It needs CALLBOARD_API_KEY, and logs who did what to standard error. Ctrl-C ends it.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    if ctx.invoked_subcommand is None:
        _serve(Config(flags))
    elif any(flags.values()):  # else `api --store X revoke NAME` would write to another store
        raise click.UsageError(f"put the options after `{ctx.invoked_subcommand}`", ctx)


def _serve(config: Config) -> None:
    api_keys()
    with importing_extra("callboard api needs", "web"):
        from callboard.api.application import Api  # noqa: PLC0415 - tokens are made without the extra
        from callboard.api.limits import RATE_PER_S, STREAMS_MAX  # noqa: PLC0415 - as above
        from callboard.web.server import WebServer  # noqa: PLC0415 - as above

    config = import_jobs(config, pushes=True)
    logging.basicConfig(format="%(asctime)s %(levelname)s %(name)s: %(message)s")
    logging.getLogger("callboard.api").setLevel(logging.INFO)
    client, rate, streams = client_of(config, create=True), config.get("api_rate"), config.get("api_streams_max")
    streams = STREAMS_MAX if streams is None else streams
    app = Api(
        lambda: client,
        config.get("api_jobs") or None,
        config.get("api_origins") or (),
        RATE_PER_S if rate is None else rate,
        streams,
        config.get("api_shared_keys") or (),
        config.get("web_masks") or (),
    )
    client.store.store_now_ms()  # a wrong address fails the start, not the first request
    raise_file_limit()  # each stream has a socket, and the usual limit is 1,024
    server = WebServer(app, config.get("api_address") or "127.0.0.1:8766")
    done = click.get_current_context().with_resource(stop_event("SIGTERM", "SIGINT", "SIGHUP"))
    server.start()
    try:
        echo(f"callboard api: {server.url}")
        sys.stdout.flush()
        if not config.get("app"):
            hint("no job can be pushed here: --app names the module that defines them")
        done.wait()
    finally:
        app.close()
        server.stop()
        app.close()  # requests may have come meanwhile


@api.command("token", epilog=EXIT_CODES)
@click.option("--name", default="default", show_default=True, help="Its name in the audit trail, and for `revoke`.")
@click.option("--push", multiple=True, metavar="JOB", help="It may push jobs of this name. May be repeated.")
@click.option(
    "--job",
    "jobs",
    multiple=True,
    metavar="JOB",
    help="It also covers jobs of this name, but may not push them. May be repeated.",
)
@click.option("--read", is_flag=True, help="It may read the state, results and stream of its jobs.")
@click.option("--send", multiple=True, metavar="EVENT", help="It may send this event to its jobs. May be repeated.")
@click.option("--cancel", is_flag=True, help="It may cancel its jobs.")
@click.option("--reschedule", is_flag=True, help="It may give its waiting jobs a new time.")
@click.option("--tenant", metavar="NAME", help="It covers only this tenant's jobs.")
@click.option("--id", "ids", multiple=True, metavar="ID", help="It may choose only such ids. May be repeated.")
@click.option("--expires", "expires_s", type=Seconds(1), default="90d", show_default=True, help="Its lifetime.")
def token(name: str, **permissions: Any) -> None:
    """Print a new token. In ids and in names of jobs and events, * stands for any text.

    \b
      callboard api token --name shop --push 'order.*' --read --cancel
      callboard api token --name bank --job order.pay --send paid --expires 365d

    It is signed with CALLBOARD_API_KEY and stored nowhere.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    echo(make_token(name, **permissions))


@api.command("revoke", epilog=EXIT_CODES)
@click.argument("name")
@common_options
def revoke(name: str, *, as_json: bool, **flags: Any) -> None:
    """Revoke all tokens made so far under a name. Servers refuse them within 5 seconds.

    \b
      callboard api revoke shop

    Tokens are not stored, so a misspelt name is not noticed.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    if SIGNED.search(name):
        raise InvalidArgument("give the token's name (its --name), not the token; a link can't be revoked")
    name_of(name, "a token's name")
    store = client_of(Config(flags)).store
    revocations.revoke(store, name, max(now_ms(), store.store_now_ms()))
    record(store, Changed(API_REVOKE, name, this_user(), number=1))
    echo_done(f"revoked the tokens named {name}", {"revoked": name}, as_json=as_json)
