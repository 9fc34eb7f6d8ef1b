"""`callboard celery import` and `export`: moving waiting tasks from and to Celery's other brokers."""

from __future__ import annotations

import os
from contextlib import closing, contextmanager
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any, Final

import click

from callboard.backends.extras import not_installed
from callboard.cli.options import EXIT_CODES, client_of, json_option, setting_options, stop_event
from callboard.cli.output import echo_done, hint, progress
from callboard.config.addresses import mask_url
from callboard.config.sources import Config
from callboard.core.errors import InvalidArgument, QueueError, Unavailable, in_words
from callboard.core.text.printable import count, printable

if TYPE_CHECKING:
    from collections.abc import Generator, Mapping, Sequence

    from callboard.celery_broker.switching import Transfer
    from callboard.core.ports import JobStore

_SCHEMES: Final = ("redis", "rediss", "redis+socket", "sentinel", "amqp", "amqps", "pyamqp")
_broker_option: Final = click.option(
    "--broker",
    required=True,
    envvar="OLD_BROKER_URL",
    metavar="URL",
    help="The Redis or RabbitMQ, as in broker_url. Default: OLD_BROKER_URL, which keeps its password out of `ps`.",
)


@click.command("import", epilog=EXIT_CODES)
@setting_options("celery", "store")
@_broker_option
@click.option(
    "--queue",
    "names",
    multiple=True,
    metavar="NAME",
    help="A queue to move; can be repeated. Default: those of the app and of its nodes.",
)
@click.option("--unacked", is_flag=True, help="Also take what killed workers held in Redis. No worker may run.")
@click.option(
    "--timeout",
    "timeout_s",
    type=click.IntRange(1),
    default=3,
    metavar="SECONDS",
    help="How long to wait for replies from Celery's workers. Default: 3.",
)
@json_option
def import_tasks(
    *, broker: str, names: Sequence[str], unacked: bool, timeout_s: int, as_json: bool, **flags: Any
) -> int:
    """Move waiting tasks from Redis or RabbitMQ to the store.

    \b
      callboard celery import --celery proj.celery --broker redis://localhost:6379/0

    Tasks keep their ids, ETAs, priorities and canvases. A node must run. It is safe to interrupt and to repeat. The
    exit code is 1 if messages are left that no worker holds.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    with _opened(flags, broker) as (app, connection, store):
        from callboard.celery_broker.switching import Import  # noqa: PLC0415 - needs the extra

        transfer = Import(app, connection, store, names)
        transfer.ask_workers(timeout_s)
        if unacked:
            transfer.restore_unacked()
        code = _run_transfer(transfer, {"workers": transfer.workers}, as_json=as_json)
    if transfer.workers:
        hint(
            printable(
                f"Workers keep their ETA and prefetched tasks. Stop {', '.join(transfer.workers)}, and run this again."
            )
        )
    return code


@click.command("export", epilog=EXIT_CODES)
@setting_options("celery", "store")
@_broker_option
@click.option("--queue", "names", multiple=True, metavar="NAME", help="A queue to move; can be repeated. Default: all.")
@json_option
def export_tasks(*, broker: str, names: Sequence[str], as_json: bool, **flags: Any) -> int:
    """Move waiting tasks back to Redis or RabbitMQ.

    \b
      callboard celery export --celery proj.celery --broker redis://localhost:6379/0

    Stop the nodes that have --celery first. Native jobs and the failed list stay in the store. The exit code is 1 if
    tasks are left that have not ended.
    """  # noqa: D301 - as above
    with _opened(flags, broker) as (app, connection, store):
        from callboard.celery_broker.switching import Export  # noqa: PLC0415 - needs the extra

        return _run_transfer(Export(app, connection, store, names), {}, as_json=as_json)


@contextmanager
def _opened(flags: Mapping[str, Any], broker: str) -> Generator[tuple[Any, Any, JobStore]]:
    """Yield the app, a connection to the broker with the app's transport options, and the store."""
    config = Config(flags)
    if not config.get("celery"):
        raise InvalidArgument("name the app, as for `celery -A`: --celery proj.celery")
    if broker.partition("://")[0] not in _SCHEMES:
        raise InvalidArgument(
            "--broker must be a Redis or a RabbitMQ, such as redis://localhost:6379/0. For others, "
            "let their workers empty the queues"
        )
    if find_spec("celery") is None:
        raise not_installed("this needs", "celery", "celery")
    from callboard.backends.executors.app import import_app  # noqa: PLC0415 - `--help` needs none of it
    from callboard.celery_broker import apps, django_store  # noqa: PLC0415 - needs the extra
    from callboard.connections import default_queue  # noqa: PLC0415 - `--help` needs none of it

    os.environ.update(CELERY_BROKER_URL=broker, CELERY_BROKER_READ_URL=broker, CELERY_BROKER_WRITE_URL=broker)
    try:
        import_app((), ())
        app = apps.load_app(config.get("celery"))
        has_own_store = django_store.set_up_django() and not flags["store"]
        connection = app.connection_for_write(transport_options={"confirm_publish": True})
        errors = (app.Task.OperationalError, *connection.connection_errors, *connection.channel_errors)
    except QueueError:
        raise
    except Exception as error:
        raise InvalidArgument(f"--celery {config.get('celery')} can't be loaded: {in_words(error)}") from error
    store = default_queue().store if has_own_store else client_of(config).store
    try:
        with connection:
            connection.ensure_connection(max_retries=0)
            yield app, connection, store
    except QueueError:
        raise
    except errors as error:
        raise Unavailable(f"the broker {mask_url(broker.partition(';')[0])} has failed: {in_words(error)}") from error


def _run_transfer(transfer: Transfer, more: Mapping[str, object], *, as_json: bool) -> int:
    """Run a transfer and report it. SIGINT and SIGTERM stop it between two tasks."""
    with (
        stop_event("SIGINT", "SIGTERM") as stopping,
        progress("Moving", transfer.total) as advance,
        closing(transfer.run()) as moves,
    ):
        for _ in moves:
            advance(1)
            if stopping.is_set():
                hint("Interrupted. Run this again to move the rest.")
                break
    lines = [
        f"Moved {count(transfer.moved.total(), 'task')}.",
        *(f"  {queue}: {number:,}" for queue, number in sorted(transfer.moved.items())),
        *(f"Left {count(number, 'message')}: {reason}." for reason, number in transfer.left.items()),
    ]
    echo_done(
        "\n".join(map(printable, lines)), {"moved": transfer.moved, "left": transfer.left, **more}, as_json=as_json
    )
    return int(bool(transfer.left) or stopping.is_set())
