"""`callboard state`."""

from __future__ import annotations

import sys
from typing import Any

import click

from callboard.cli.main import HelpGroup
from callboard.cli.masking import masks, reveal_option
from callboard.cli.options import EXIT_CODES, client_of, common_options
from callboard.cli.output import echo_done, echo_json, hint
from callboard.cli.tables import table
from callboard.config.environment_keys import PAYLOAD, secret_of_environment
from callboard.config.sources import Config
from callboard.control.commands import this_user
from callboard.core.durable import inbox
from callboard.core.durable import state as states
from callboard.core.errors import CodecError, InvalidArgument, NotFound, QueueError
from callboard.core.monitoring.changes import Changed, record
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.stored_cron import reseal_schedule
from callboard.core.text.printable import count, printable


@click.group("state", cls=HelpGroup, invoke_without_command=True, epilog=EXIT_CODES)
def state() -> None:
    """Show, list, forget and re-encrypt the states of serial keys.

    \b
      callboard state list account:
      callboard state show account:7

    Jobs with serial=KEY share that key's job.state. It outlives them.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is


def _no_state(key: str) -> NotFound:
    return NotFound(f"the key {key!r:.200} has no state; `callboard state list` shows those that have")


@state.command("show", epilog=EXIT_CODES)
@click.argument("key")
@reveal_option
@common_options
def show(key: str, *, as_json: bool, **flags: Any) -> None:
    """Print a key's state as JSON.

    \b
      callboard state show account:7
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    del as_json
    if not (found := client_of(Config(flags)).queue.state(key)):
        raise _no_state(key)
    echo_json(masks().value(found))


@state.command("list", epilog=EXIT_CODES)
@click.argument("prefix", required=False, default="")
@common_options
def list_states(prefix: str, *, as_json: bool, **flags: Any) -> None:
    """List the keys that have a state, and its size.

    \b
      callboard state list account:
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    rows = sorted(
        (entry.id, _size_bytes(entry.id, entry.data))
        for entry in states.all_states(client_of(Config(flags)).store, prefix)
    )
    if as_json:
        echo_json([{"key": key, "size_bytes": size} for key, size in rows])
    elif rows:
        table(["KEY", "BYTES"], [(key, size or "unreadable") for key, size in rows], right=["BYTES"])
    else:
        hint(f"no key{f' that begins with {prefix!r}' if prefix else ''} has a state")


def _size_bytes(key: str, data: bytes) -> int | None:
    try:
        states.decode_state(key, data)
    except CodecError:
        return None
    return len(data)


@state.command("forget", epilog=EXIT_CODES)
@click.argument("key")
@click.option("--yes", is_flag=True, help="Don't ask.")
@common_options
def forget(key: str, *, yes: bool, as_json: bool, **flags: Any) -> None:
    """Delete a key's state: its next job begins with an empty one.

    \b
      callboard state forget account:7 --yes

    The messages in the key's inbox go too. `callboard changes` shows who did it, and the key, for a week.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    store = client_of(Config(flags)).store
    if not yes and sys.stdin.isatty():
        click.confirm(f"Delete the state and the waiting messages of {printable(key)}?", abort=True, err=True)
    if not any((inbox.clear(store, inbox.inbox_id_of_key(key)), states.forget(store, key))):
        raise _no_state(key)
    try:
        record(store, Changed("ForgetState", key, printable(this_user()), {"key": key}, number=1))
    except QueueError as error:
        hint(printable(f"the state is deleted, but that is missing in the list of changes: {error.message}"))
    echo_done(printable(f"forgot the state of {key}"), {"key": key}, as_json=as_json)


@state.command("reseal", epilog=EXIT_CODES)
@common_options
def reseal(*, as_json: bool, **flags: Any) -> int:
    """Encrypt all states and cron entries with the first key of CALLBOARD_PAYLOAD_KEY.

    \b
      callboard state reseal

    Run it before you remove an old key. Jobs may run meanwhile. What no key decrypts stays as it is, and the
    command fails.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    store, resealed, unreadable = client_of(Config(flags)).store, 0, list[str]()
    if not secret_of_environment(PAYLOAD):
        raise InvalidArgument(f"{PAYLOAD} is not set: set it as the nodes have it, such as NEW,OLD")
    for entry in states.all_states(store):
        try:
            states.reseal(store, entry)
            resealed += 1
        except CodecError as error:
            unreadable.append(entry.id)
            hint(printable(f"{entry.id}: {error.message}"))
    text, entries = f"resealed {count(resealed, 'state')}", 0
    for row in read_schedules(store):
        try:
            reseal_schedule(store, row.name)
            entries += 1
        except CodecError as error:
            unreadable.append(row.name)
            hint(printable(f"cron entry {row.name}: {error.message}"))
    text += f" and {count(entries, 'cron entry', 'cron entries')}" if entries else ""
    echo_done(text, {"resealed": resealed + entries, "unreadable": unreadable}, as_json=as_json)
    return 1 if unreadable else 0
