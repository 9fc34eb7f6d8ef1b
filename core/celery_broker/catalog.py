"""The catalog that nodes publish of their Celery app: tasks' job options, queues' bindings, and nodes' facts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.celery_broker.messages import encode_message
from callboard.core.celery_broker.names import escape, job_id_of, rate_key
from callboard.core.checks import DELAY_MAX_S, PRIORITY_MAX
from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.kv.kinds import CELERY_NODE
from callboard.core.kv.values import ABSENT, ByIds, Change, Drop, Expect, InList, Put
from callboard.core.limits.declared import RATE_MAX, limit_of_rate
from callboard.core.limits.stored_declared import declare_task_limits, declared_keys, read_sources
from callboard.core.records import KeyLimit, NewJob
from callboard.core.storage.key_spec import KeySpec, pack_key_spec

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.celery_broker.messages import Message
    from callboard.core.ports import JobStore

CATALOG: Final = "celery_catalog"
_TASKS: Final = "tasks"
_QUEUES: Final = "queues"
_ENTRIES_MAX: Final = 10_000
_NODE_START_MAX_MS: Final = 3_600_000


class TaskOptions(NamedTuple):
    """The settings of a task that its sender must know. The defaults are for an unknown task.

    Attributes:
        time_limit_s: The hard time limit; 0 for none.
        rate: Starts per second; 0 for no limit. If the task has one, its key has the rate in force.
        high_first: A higher priority runs first, as on RabbitMQ.
        positional: The names of its positional parameters, by which the dashboard masks arguments.
    """

    at_most_once: bool = True
    time_limit_s: float = 0.0
    rate: float = 0.0
    high_first: bool = False
    positional: Sequence[str] = ()

    def timeout_s(self, message: Message) -> float:
        """Return the time limit of a message's job."""
        own_s = (message.headers.get("timelimit") or [None])[0]
        return min(float(own_s or self.time_limit_s or DELAY_MAX_S), DELAY_MAX_S)


class Binding(NamedTuple):
    """A route from an exchange to a queue."""

    exchange: str
    exchange_type: str
    routing_key: str
    queue: str


def job_of(queue: str, message: Message, options: TaskOptions) -> NewJob:
    """Return the job of a message that is due now. Raises PayloadTooLarge."""
    priority = max(-PRIORITY_MAX, min(int(message.properties.get("priority") or 0), PRIORITY_MAX))
    if message.revoked:
        priority = PRIORITY_MAX
    elif not options.high_first:
        priority = -priority
    queue, key_spec = escape(queue), None
    more: dict[str, Any] = {"p": options.positional} if options.positional else {}
    if options.rate:
        more["l"] = keys = (rate_key(message.task),)
        more["h"] = {"rate_limit": f"{options.rate:g}/s"}
        key_spec = pack_key_spec(KeySpec(queue, keys, None, priority, not options.at_most_once))
    return NewJob(
        job_id_of(message.task_id),
        escape(message.task),
        queue,
        encode_message(message, more),
        priority,
        max_attempts=1,
        timeout_s=options.timeout_s(message),
        has_failed_hook=True,
        at_most_once=options.at_most_once,
        gate=key_spec,
    )


def read_options(store: JobStore, tasks: Sequence[str]) -> dict[str, TaskOptions]:
    """Return the options of those tasks that a node has published."""
    names = {escape(task): task for task in tasks}
    found: dict[str, TaskOptions] = {}
    for entry in store.read_entries([ByIds(CATALOG, list(names))]).entries[0]:
        match decode(entry.data):
            case [bool(once), float(limit_s), float(rate), bool(high_first), list(positional), *_]:
                found[names[entry.id]] = TaskOptions(once, limit_s, rate, high_first, tuple(map(str, positional)))
            case _:
                raise CodecError(f"the stored options of task {entry.id!r} can't be read")
    return found


def write_options(store: JobStore, tasks: Mapping[str, TaskOptions]) -> None:
    """Declare the tasks' rate limits, and store the options that have changed. An operator's rate stays."""
    stored = read_options(store, list(tasks))
    stored_rates = {task: stored.get(task, TaskOptions()).rate for task in tasks}
    declared = set(declared_keys(store))
    limited = {
        rate_key(task): (task, limit_of_rate(options.rate))
        for task, options in tasks.items()
        if options.rate or stored_rates[task] or rate_key(task) in declared
    }
    from_code = {rate_key(task): limit_of_rate(rate) for task, rate in stored_rates.items()}
    wanted = dict(tasks)
    for key, sources in declare_task_limits(store, limited, from_code).items():
        task = limited[key][0]
        if not tasks[task].rate and sources.in_force != sources.code:  # senders give the key only with a rate
            wanted[task] = tasks[task]._replace(rate=stored_rates[task] or float(RATE_MAX))
    _put_options(store, {task: options for task, options in wanted.items() if stored.get(task) != options})


def override_rate(
    store: JobStore, task: str, stored: TaskOptions, rate: float, set_limit: Callable[[str, KeyLimit], object]
) -> None:
    """Give a task an operator's rate, in starts per second, by calling `set_limit` with its key."""
    key = rate_key(task)
    if read_sources(store, [key])[key].code is None:  # a reset needs a limit to return to
        limit = limit_of_rate(stored.rate)
        declare_task_limits(store, {key: (task, limit)}, {key: limit})
    set_limit(key, limit_of_rate(rate))
    if rate and not stored.rate:
        _put_options(store, {task: stored._replace(rate=rate)})


def _put_options(store: JobStore, changed: Mapping[str, TaskOptions]) -> None:
    if changed:
        puts = [Put(CATALOG, escape(task), encode(options), _TASKS) for task, options in changed.items()]
        store.apply_changes([Change(puts)], durable=True)


def write_bindings(store: JobStore, bindings: Sequence[Binding]) -> None:
    """Replace the bindings of these queues."""
    puts = [
        Put(CATALOG, f"queue {escape(queue)}", encode([one for one in bindings if one.queue == queue]), _QUEUES)
        for queue in {one.queue for one in bindings}
    ]
    store.apply_changes([Change(puts)], durable=True)


def remove_bindings(store: JobStore, queue: str, route: tuple[str, str] | None = None) -> None:
    """Delete a queue's binding with this exchange and routing key, or else all its bindings."""
    bindings = [one for one in read_bindings(store) if one.queue == queue]
    if kept := [one for one in bindings if route not in (None, (one.exchange, one.routing_key))]:
        write_bindings(store, kept)
    elif bindings:
        store.apply_changes([Change([Drop(CATALOG, f"queue {escape(queue)}")])], durable=True)


def read_bindings(store: JobStore) -> list[Binding]:
    """Return the bindings of all queues. Raises CodecError."""
    (entries,) = store.read_entries([InList(CATALOG, _QUEUES, _ENTRIES_MAX)]).entries
    try:
        return [Binding(*map(str, one[: len(Binding._fields)])) for entry in entries for one in decode(entry.data)]
    except (TypeError, KeyError) as error:
        raise CodecError("the stored bindings of Celery's queues can't be read", cause=error) from error


def register_node(store: JobStore, node: str, started_ms: int, facts: Mapping[str, Any]) -> bool:
    """Store a node's answers to `inspect`. Return False if another of its processes has done so since its start."""
    (own,) = store.read_entries([ByIds(CELERY_NODE, [node])]).entries
    if own and own[0].position == started_ms:
        return False
    (old,) = store.read_entries([InList(CELERY_NODE, limit=_ENTRIES_MAX, last=started_ms - _NODE_START_MAX_MS)]).entries
    live = {view.info.node for view in store.sessions()}
    dead = [Drop(CELERY_NODE, one.id) for one in old if one.id not in live and one.id != node]
    put = Put(CELERY_NODE, node, encode(facts, what="the app's settings and tasks"), position=started_ms)
    unchanged = Expect(CELERY_NODE, node, own[0].version if own else ABSENT)
    return store.apply_changes([Change([*dead, put], [unchanged])], durable=True).done[0]


def read_nodes(store: JobStore, nodes: Sequence[str]) -> dict[str, dict[str, Any]]:
    """Return the facts of those nodes that run a Celery app. Raises CodecError."""
    (entries,) = store.read_entries([ByIds(CELERY_NODE, nodes)]).entries
    return {entry.id: facts for entry in entries if isinstance(facts := decode(entry.data), dict)}
