"""The buttons of queues, job names, nodes and cron entries."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.actors.admin.audit import in_force
from callboard.core.cluster.command_check import check_command
from callboard.core.durable.restarts import digest_of
from callboard.core.errors import Conflict, NotFound
from callboard.core.messages import (
    DrainNode,
    PauseName,
    PauseSchedule,
    PurgeQueue,
    RemoveSchedule,
    RunSchedule,
    Scale,
    SetLimits,
    SetPaused,
)
from callboard.core.monitoring.changes import some
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.text.printable import count
from callboard.pushes.job_template import new_job_id
from callboard.web.access import Role
from callboard.web.commands import (
    COMMANDS,
    Ask,
    Command,
    bring,
    digest_of_inputs,
    field,
    number_in,
    plain_button,
    sentence,
    to_page,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping

    from callboard.core.messages import Message
    from callboard.core.ports import JobStore
    from callboard.core.records import QueueCounts
    from callboard.web.commands import Fields
    from callboard.web.page_context import Links, PageContext


def effects_of(store: JobStore, command: Message) -> list[str]:
    """Return what a command would do beyond its subject."""
    match command:
        case DrainNode(node, True):
            return effects_of_drain(store, [node])
        case Scale(queue, slots, node):
            pools = [
                [share.queue for share in pool.report.queues]
                for view in store.sessions()
                if node in (None, view.info.node)
                for pool in view.pools
            ]
            others = sorted({name for pool in pools if queue in pool for name in pool} - {queue})
            shared = [f"It shares its slots with {_names(others)}, so this applies there too."] if others else []
            return [*shared, *(["With 0 slots, no job starts."] if slots == 0 else [])]
        case _:
            return []


def effects_of_drain(store: JobStore, nodes: Collection[str]) -> list[str]:
    """Return a sentence on the queues that only these nodes serve, if there are any."""
    theirs, others = set[str](), set[str]()
    for view in store.sessions():
        served = {share.queue for pool in view.pools if pool.report.slots for share in pool.report.queues}
        (theirs if view.info.node in nodes else others).update(() if view.draining else served)
    left = sorted(theirs - others)
    return [f"No other node serves {_names(left)}: no job starts there until one does."] if left else []


def _names(names: list[str]) -> str:
    return some(names, len(names), 4)


def _switch(
    ask: Callable[[Fields], Ask], message: Callable[[Fields], Message], back: Callable[[Links, Fields], str]
) -> Command:
    """Return a command that turns a setting on or off. Its button is only shown while the setting is the opposite."""

    def is_in_force(context: PageContext, fields: Fields) -> bool:
        check_command(command := message(fields))
        return in_force(context.client.store, command) == command

    def effects(context: PageContext, fields: Fields) -> list[str]:
        return effects_of(context.client.store, message(fields))

    def preview(context: PageContext, fields: Fields) -> Ask:
        button = ask(fields)
        return (
            button._replace(question="")
            if is_in_force(context, fields)
            else button._replace(effects=effects(context, fields))
        )

    def execute(context: PageContext, fields: Fields) -> str:
        if is_in_force(context, fields):
            return "Nothing was changed: somebody had done that already."
        return sentence(context.order(message(fields)).text)

    return Command(
        Role.OPERATE, ask, execute, back, preview, lambda context, fields: digest_of(effects(context, fields))
    )


# Queues


def slot_forms(queue: str, overrides: Mapping[str, int], slots: int) -> tuple[Ask, Ask]:
    """Return the buttons that set a queue's slots and clear its overrides, for a page that shows these."""
    scale, unscale = (
        COMMANDS[name].ask({"queue": queue}).carrying(shown=_overrides_version(overrides))
        for name in ("scale", "unscale")
    )
    return scale.carrying(prefilled=digest_of_inputs(COMMANDS["scale"], {"slots": str(slots)})), unscale


def _overrides_version(overrides: Mapping[str, int]) -> str:
    return digest_of(sorted(overrides.items()))


def _slots_version(context: PageContext, fields: Fields) -> str:
    desired = context.client.store.desired()
    return _overrides_version({one.node: one.slots for one in desired if one.queue == fields["queue"]})


def _slots(fields: Fields) -> int:
    """Return the typed number of slots, or else the chosen one."""
    return number_in(fields, "other_number" if fields.get("other_number", "").strip() else "slots")


def _preview_scale(context: PageContext, fields: Fields) -> Ask:
    """Ask only if the command does more than its button says."""
    queue, slots = fields["queue"], _slots(fields) if fields["order"] == "scale" else None
    check_command(command := Scale(queue, slots))
    effects = effects_of(context.client.store, command)
    ask = COMMANDS[fields["order"]].ask(fields)._replace(effects=effects)
    if slots is None:
        return ask._replace(question=f"Clear the override of {queue}?" if effects else "")
    question = f"Set {queue} to {count(slots, 'slot')} on each node?"
    return ask._replace(question=question if effects else "").carrying(slots=str(slots))


def _scale(context: PageContext, fields: Fields) -> str:
    slots = _slots(fields)
    context.order(Scale(fields["queue"], slots))
    return f"The override is {count(slots, 'slot')} on each node now."


def _unscale(context: PageContext, fields: Fields) -> str:
    context.order(Scale(fields["queue"], None))
    return "The override was cleared."


def depth_form(counts: QueueCounts) -> Ask:
    """Return the button that sets a queue's maximum depth, for a page that shows these counts."""
    command, depth = COMMANDS["limit"], "" if counts.max_depth is None else str(counts.max_depth)
    return command.ask({"queue": counts.queue}).carrying(
        shown=digest_of(counts.max_depth), prefilled=digest_of_inputs(command, {"max_depth": depth})
    )


def _counts(context: PageContext, fields: Fields) -> QueueCounts:
    check_command(SetLimits(fields["queue"]))
    return context.client.store.counts([fields["queue"]])[0]


def _limit(context: PageContext, fields: Fields) -> str:
    """Set a queue's maximum depth, and preserve its aging."""
    depth = number_in(fields, "max_depth") if fields.get("max_depth", "").strip() else None
    context.order(SetLimits(fields["queue"], depth, _counts(context, fields).aging_s))
    return "Its own limit was lifted." if depth is None else f"At most {count(depth, 'job')} may wait now."


def _purge_button(fields: Fields) -> Ask:
    queue, jobs = field(fields, "queue"), number_in(fields, "jobs")
    return Ask(
        "purge",
        "Purge…",
        f"Delete the {count(jobs, 'job')} of {queue} that {'is' if jobs == 1 else 'are'} not running or finished?",
        {"queue": queue, "jobs": str(jobs)},
        str(jobs),
        "fail",
    )


def _preview_purge(context: PageContext, fields: Fields) -> Ask:
    snapshot, name = context.now, fields["queue"]
    queue = snapshot.queue(name)
    if queue is None or (jobs := queue.ready + queue.delayed + queue.assigned) <= 0:
        raise NotFound(f"there is no job to purge in {name[:200]}")
    kinds = {
        "scheduled for later, asleep or waiting to be retried": queue.timed,
        "waiting for a limit, a turn or other steps": queue.delayed - queue.timed,
    }
    effects = [
        *(
            f"{number:,} of them {'is' if number == 1 else 'are'} {kind}."
            for kind, number in kinds.items()
            if number > 0
        ),
        "Their messages are deleted too, and their compensations run. Jobs that are pushed from now on stay.",
        "That can't be taken back.",
    ]
    ask = _purge_button({"queue": name, "jobs": str(jobs)})
    return ask._replace(effects=effects).carrying(until=str(snapshot.now_ms))


def _purge(context: PageContext, fields: Fields) -> str:
    until_ms = min(number_in(fields, "until"), context.client.store.store_now_ms())
    done = context.order(PurgeQueue(fields["queue"], until_ms))
    return f"Purge: {count(done.count, 'job')} deleted. {sentence(done.text)}".strip()


def _to_queue(to: Links, fields: Fields) -> str:
    return to.queue(field(fields, "queue"))


# Cron entries


def _entry_version(context: PageContext, fields: Fields) -> str:
    for row in read_schedules(context.client.store, [fields["entry"]]):
        return digest_of(row.cron, row.timezone, row.job)
    raise NotFound(f"there is no cron entry {fields['entry'][:200]!r} any more")


def _run_entry(context: PageContext, fields: Fields) -> str:
    done = context.order(RunSchedule(fields["entry"], job_id := new_job_id()))
    if done.holder:
        raise Conflict(done.text, job=done.holder)
    return f"Job {job_id} was pushed."


def _remove_entry(context: PageContext, fields: Fields) -> str:
    removed = context.order(RemoveSchedule(fields["entry"])).count
    return "The cron entry was removed." if removed else "Somebody had removed the cron entry already."


_PAUSE = "Pause {}? Running jobs and pushes continue; nothing new starts until somebody resumes it."
_PAUSE_NAME = "Pause the {} jobs in all queues? Running jobs and pushes continue; none starts until they are resumed."
_RESUME_NAME = "Let all waiting {} jobs run? If they still fail, each uses an attempt."
_PAUSE_ENTRY = "Pause {}? Runs that fall due while it is paused are skipped."
_REMOVE = "Remove {}? A program that adds it again brings it back."
bring(
    {
        "pause": _switch(
            plain_button("pause", "Pause", "queue", _PAUSE), lambda f: SetPaused(f["queue"], paused=True), _to_queue
        ),
        "resume": _switch(
            plain_button("resume", "Resume", "queue", tone="main"),
            lambda f: SetPaused(f["queue"], paused=False),
            _to_queue,
        ),
        "pause-name": _switch(
            plain_button("pause-name", "Pause", "name", _PAUSE_NAME),
            lambda f: PauseName(f["name"]),
            to_page("job-types"),
        ),
        "resume-name": _switch(
            plain_button("resume-name", "Resume", "name", _RESUME_NAME, tone="main"),
            lambda f: PauseName(f["name"], paused=False),
            to_page("job-types"),
        ),
        "scale": Command(
            Role.OPERATE,
            plain_button("scale", "Set", "queue"),
            _scale,
            _to_queue,
            _preview_scale,
            _slots_version,
            ["slots", "other_number"],
        ),
        "unscale": Command(
            Role.OPERATE,
            plain_button("unscale", "Clear override", "queue"),
            _unscale,
            _to_queue,
            _preview_scale,
            _slots_version,
        ),
        "limit": Command(
            Role.OPERATE,
            plain_button("limit", "Set", "queue"),
            _limit,
            _to_queue,
            version=lambda context, fields: digest_of(_counts(context, fields).max_depth),
            inputs=["max_depth"],
        ),
        "purge": Command(Role.DELETE, _purge_button, _purge, _to_queue, _preview_purge),
        "drain": _switch(
            plain_button("drain", "Drain", "node", "Stop assigning jobs to {}? Running jobs continue."),
            lambda f: DrainNode(f["node"]),
            to_page("nodes"),
        ),
        "undrain": _switch(
            plain_button("undrain", "Give it jobs again", "node"),
            lambda f: DrainNode(f["node"], draining=False),
            to_page("nodes"),
        ),
        "run": Command(
            Role.OPERATE,
            plain_button("run", "Run now", "entry", "Run {} now? Its next run stays as it is."),
            _run_entry,
            to_page("schedule"),
            version=_entry_version,
        ),
        "pause-entry": _switch(
            plain_button("pause-entry", "Pause", "entry", _PAUSE_ENTRY),
            lambda f: PauseSchedule(f["entry"]),
            to_page("schedule"),
        ),
        "resume-entry": _switch(
            plain_button("resume-entry", "Resume", "entry", tone="main"),
            lambda f: PauseSchedule(f["entry"], paused=False),
            to_page("schedule"),
        ),
        "remove": Command(
            Role.DELETE,
            plain_button("remove", "Remove", "entry", _REMOVE, "fail"),
            _remove_entry,
            to_page("schedule"),
            version=_entry_version,
        ),
    }
)
