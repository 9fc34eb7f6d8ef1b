"""The screen of `callboard top`: the dashboard as styled text, a polling thread, and keys for admin commands."""

from __future__ import annotations

import threading
from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from prompt_toolkit.application import Application
from prompt_toolkit.key_binding import KeyBindings
from prompt_toolkit.layout import FormattedTextControl, Layout, Window
from prompt_toolkit.styles import Style

from callboard.core.errors import QueueError
from callboard.core.execution.runs import SLOTS_MAX
from callboard.core.messages import Done, Message, RetryAllFailed, Scale, SetPaused
from callboard.core.monitoring.attention import STUCK_KINDS, jobs_wait, most_telling
from callboard.core.monitoring.forecast import RECENT_MINUTES
from callboard.core.monitoring.minutes import MINUTE_MS
from callboard.core.monitoring.state_names import BACKLOG
from callboard.core.monitoring.waiting import Waits
from callboard.core.text.printable import count, fitted, printable
from callboard.reads.status import blocked_queues, long_step_since_ms, queues_behind
from callboard.web.snapshot import Kept, read_snapshot
from callboard.web.upcoming import describe_stop, empties, outage_advice, outlook, rate_text, waiting_text

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from prompt_toolkit.formatted_text import StyleAndTextTuples
    from prompt_toolkit.key_binding import KeyPressEvent

    from callboard.client import Client
    from callboard.core.monitoring.attention import Stuck
    from callboard.reads.status import QueueView, Status
    from callboard.web.snapshot import Snapshot

Text = list[tuple[str, str]]
"""Pairs of a style's class and a text, as prompt_toolkit takes them."""
KEYS: Final = "p pause or resume   + - slots   r retry failed ones   q quit"
_BLOCKS: Final = " ▁▂▃▄▅▆▇█"
_NAME_WIDTH: Final = 14
_NUMBER_WIDTHS: Final = (9, 7, 9, 8)
_NEXT_WIDTH: Final = 16
_CHART_MIN: Final = 5
"""The minutes in the smallest chart. If they don't fit, no chart is drawn."""
_STYLE: Final = Style.from_dict(
    {"head": "bold", "dim": "ansibrightblack", "want": "ansired", "chosen": "reverse", "said": "ansigreen bold"}
)


class Place(NamedTuple):
    """The terminal's size and the selected queue."""

    columns: int
    rows: int
    chosen: str


def names_of(snapshot: Snapshot) -> list[str]:
    """Return the queue names in display order."""
    return [queue.queue for queue in snapshot.status.queues]


def screen(snapshot: Snapshot, place: Place, message: str, outage: str = "") -> Text:
    """Render the whole screen. `message` is the last command's outcome, or a question.

    `outage` is the error of the last read, if that failed.
    """
    first = printable(snapshot.status.summary)
    second = printable(_details(snapshot, lambda minutes: _at(snapshot, minutes)))
    if outage:
        first, second = f"The store does not answer. These figures are from {_at(snapshot, 0)}.", printable(outage)
    head: Text = [
        ("class:head", f"{fitted(first, place.columns)}\n"),
        ("class:dim", f"{fitted(second, place.columns)}\n"),
    ]
    problems = _problems(snapshot, place.rows // 5)
    head += [("class:want", f"{fitted(printable(problem), place.columns)}\n") for problem in problems]
    room = max(1, place.rows - len(head) - 4)
    held = blocked_queues(snapshot.status)
    lines = [_row(snapshot, queue, held.get(queue.queue), place) for queue in _window(snapshot, place.chosen, room)]
    title = _line("QUEUE", BACKLOG.upper(), "LONGEST", "RUNNING", "DONE/MIN", "TREND", "NEXT", place.columns)
    footer = "class:said" if message else "class:dim", fitted(printable(message) or KEYS, place.columns)
    return [*head, ("", "\n"), ("class:dim", f"{title}\n"), *lines, ("", "\n" * max(1, room - len(lines) + 1)), footer]


def _details(snapshot: Snapshot, at: Callable[[float | None], str]) -> str:
    """Return the sentences on the leader, slots and waiting jobs. `at` formats a time given in minutes from now."""
    status = snapshot.status
    if status.leader is None or not status.nodes:
        return outage_advice(status)
    blocked = blocked_queues(status)
    closed = [queue for queue in status.queues if queue.closed and queue.waits.due and queue.queue not in blocked]
    return _nodes(status) + _longest_backlog(snapshot, at) + _closed(closed) + _other_waits(snapshot, at)


def _nodes(status: Status) -> str:
    nodes, busy = len(status.nodes), status.busy_slots
    slots = f"{busy:,} of {count(status.slots, 'slot')} {'is' if busy == 1 else 'are'} busy"
    leads = f"{status.leader} leads {nodes:,} nodes" if nodes > 1 else f"{status.nodes[0].node} is the only node"
    return f"{leads}; {slots}."


def _longest_backlog(snapshot: Snapshot, at: Callable[[float | None], str]) -> str:
    queue = max(queues_behind(snapshot.status, snapshot.now_ms), key=lambda one: one.waits.due, default=None)
    if queue is None:
        return ""
    ends = at(empties(snapshot, queue))
    until = f" until {ends}" if ends else f", and {queue.grows:,} more each minute" if queue.grows else ""
    verdict = f"; {queue.slots_verdict}" if queue.slots_verdict else ""
    return f" {queue.queue} is {count(queue.waits.due, 'job')} behind{until}{verdict}."


def _other_waits(snapshot: Snapshot, at: Callable[[float], str]) -> str:
    """Describe the jobs that wait for limit keys or for other steps."""
    queues = snapshot.status.queues
    keyed = sorted(
        (one for one in queues if one.waits.keys or one.waits.serial or one.waits.tenants),
        key=lambda one: -one.waits.limit.jobs,
    )
    keys = tuple(dict.fromkeys(key for one in keyed for key in one.waits.keys))
    limits = Waits(
        keys=keys,
        serial=any(one.waits.serial for one in keyed),
        tenants=any(one.waits.tenants for one in keyed),
        needs_slot=any(one.waits.needs_slot for one in keyed),
    ).limits
    stop = next(filter(None, (describe_stop(snapshot, one, at) for one in keyed)), "")
    failed = ", some for one that failed" if any(one.waits.failed_flow for one in queues) else ""
    age = snapshot.age(long_step_since_ms(snapshot.status, snapshot.now_ms))
    longest = f"; the longest has waited {age}" if age else ""
    text = ""
    for waits, what in (
        ([one.waits.limit for one in keyed], limits + (f"; {stop}" if stop else "")),
        ([one.waits.step for one in queues], f"other steps{failed}{longest}"),
    ):
        if jobs := sum(one.jobs for one in waits):
            text += f" {jobs_wait(jobs, at_least=any(one.at_least for one in waits))} for {what}."
    return text


def _closed(queues: Sequence[QueueView]) -> str:
    """Describe the closed queues that have waiting jobs."""
    if len(queues) > 1:
        return f" {len(queues):,} queues are closed for now."
    return "".join(f" {one.queue} is {one.hours.brief}." for one in queues if one.hours)


def _problems(snapshot: Snapshot, room: int) -> list[str]:
    """Return the problems that need attention. If not all fit, the last line counts the rest."""
    problems = snapshot.status.problems
    stuck = [one for one in problems if one.kind in STUCK_KINDS]
    said = {*STUCK_KINDS, "leader", "failed"}  # the last two by the sentences above
    urgent = [one.message for one in problems if one.kind not in said and one.status != "healthy"]
    urgent += [f"{group.number} {group.cause.name} failed: {group.cause.kind}" for group in snapshot.failed.urgent]
    total = len(urgent) + len(stuck)
    most = max(0, room - (total > room))
    lines = [*urgent, *(one.message for one in most_telling(stuck, max(0, most - len(urgent))))][:most]
    if total > most and room:
        lines.append(f"{total - most:,} {'more ' if most > 0 else ''}wait for a person")
    return lines


def _window(snapshot: Snapshot, chosen: str, room: int) -> Sequence[QueueView]:
    """Return the queues that fit on the screen, including the selected one."""
    queues = snapshot.status.queues
    at = next((number for number, queue in enumerate(queues) if queue.queue == chosen), 0)
    start = min(max(0, at - room // 2), max(0, len(queues) - room))
    return queues[start : start + room]


def _row(snapshot: Snapshot, queue: QueueView, held: Stuck | None, place: Place) -> tuple[str, str]:
    line = snapshot.history.queue(queue.queue)
    forecast = (
        outlook(snapshot, queue, held, lambda minutes: _at(snapshot, minutes))
        or "; ".join(queue.apart)
        or (f"{queue.timed:,} delayed" if queue.timed else "")
    )
    if queue.failed:
        forecast = f"{forecast}, {queue.failed:,} failed".removeprefix(", ")
    text = _line(
        printable(queue.queue),
        waiting_text(queue),
        snapshot.age(queue.waits.since_ms),
        queue.busy if queue.slots else "",
        rate_text(snapshot, line.completed),
        _chart(line.completed, place.columns),
        printable(forecast),
        place.columns,
    )
    return (
        "class:chosen" if queue.queue == place.chosen else "class:want" if held or queue.stalled else ""
    ), f"{text}\n"


def _line(name: str, ready: str, wait: str, running: str, rate: str, chart: str, forecast: str, columns: int) -> str:
    chart_width = _chart_width(columns)
    numbers = (f"{number:>{width}}" for number, width in zip((ready, wait, running, rate), _NUMBER_WIDTHS, strict=True))
    cells = [f"{fitted(name, _NAME_WIDTH):{_NAME_WIDTH}}", *numbers]
    if chart_width:
        cells.append(f"{fitted(chart, chart_width):{chart_width}}")
    return fitted(f"{' '.join(cells)} {forecast}", columns).ljust(columns)


def _chart_width(columns: int) -> int:
    left = columns - _NAME_WIDTH - sum(_NUMBER_WIDTHS) - len(_NUMBER_WIDTHS) - 2 - _NEXT_WIDTH
    return 0 if left < _CHART_MIN else min(left, 4 * RECENT_MINUTES)


def _chart(values: Sequence[int], columns: int) -> str:
    """Draw a sparkline of the last minutes, the newest on the right."""
    shown = values[-_chart_width(columns) :] if _chart_width(columns) else []
    most = max([*shown, 1])
    return "".join(_BLOCKS[-(-value * (len(_BLOCKS) - 1) // most)] for value in shown)


def _at(snapshot: Snapshot, minutes: float | None) -> str:
    """Format the local time that is `minutes` from now, with its date if that is not today."""
    if minutes is None:
        return ""
    at = datetime.fromtimestamp((snapshot.now_ms + minutes * MINUTE_MS) / 1000).astimezone()
    today = datetime.fromtimestamp(snapshot.now_ms / 1000).astimezone().date()
    return f"{at:%H:%M}" if at.date() == today else f"{at.day} {at:%b, %H:%M}"


class Top:
    """The full-screen application. It refreshes every `every_s` seconds and after each command."""

    def __init__(self, client: Client, every_s: float, **terminal: Any) -> None:
        """Build the screen. `terminal` overrides prompt_toolkit's input and output."""
        self._client = client
        self._every_s = every_s
        self._kept = Kept()
        self._snapshot: Snapshot  # `run` reads it before the screen starts
        self._chosen = ""
        self._message = self._outage = ""
        self._on_confirm: Callable[[], None] | None = None
        self._wake = threading.Event()
        self._is_closed = False
        control = FormattedTextControl(self._draw)
        self._app: Application[None] = Application(
            Layout(Window(control, wrap_lines=False)), _STYLE, key_bindings=self._keys(), full_screen=True, **terminal
        )

    def run(self) -> None:
        """Run until the user quits. Raises StoreUnavailable if the first read fails."""
        self._poll()
        reader = threading.Thread(target=self._read, name="callboard-top", daemon=True)
        reader.start()
        try:
            self._app.run()
        finally:
            self._is_closed = True
            self._wake.set()

    def _read(self) -> None:
        while not self._is_closed:
            self._wake.wait(self._every_s)
            self._wake.clear()
            try:
                self._poll()
            except QueueError as error:  # keep the last figures until the store is back
                self._outage = error.message
            with suppress(RuntimeError):  # no event loop while the screen starts or exits
                self._app.invalidate()

    def _poll(self) -> None:
        self._snapshot = read_snapshot(self._client, self._kept)
        self._outage = ""
        names = names_of(self._snapshot)
        if self._chosen not in names:
            self._chosen = names[0] if names else ""

    def _draw(self) -> StyleAndTextTuples:
        size = self._app.output.get_size()
        return [*screen(self._snapshot, Place(size.columns, size.rows, self._chosen), self._message, self._outage)]

    def _keys(self) -> KeyBindings:
        keys = KeyBindings()
        moves = {"up": -1, "k": -1, "down": 1, "j": 1}
        commands: dict[str, Callable[[QueueView], None]] = {
            "p": self._pause,
            "+": lambda queue: self._scale(queue, 1),
            "-": lambda queue: self._scale(queue, -1),
            "r": self._retry,
        }

        @keys.add("<any>")
        def press(event: KeyPressEvent) -> None:
            key = event.key_sequence[0].key
            key = str(getattr(key, "value", key))
            pending, self._on_confirm, self._message = self._on_confirm, None, ""
            if pending is not None:
                if key in {"y", "Y"}:
                    pending()
            elif key in moves:
                self._move(moves[key])
            elif key in commands and (queue := self._snapshot.queue(self._chosen)) is not None:
                commands[key](queue)

        for key in ("up", "down"):
            keys.add(key)(press)

        @keys.add("q")
        @keys.add("c-c")
        def leave(event: KeyPressEvent) -> None:
            event.app.exit()

        return keys

    def _move(self, by: int) -> None:
        names = names_of(self._snapshot)
        if names:
            self._chosen = names[min(max(names.index(self._chosen) + by, 0), len(names) - 1)]

    def _pause(self, queue: QueueView) -> None:
        self._send(
            SetPaused(queue.queue, paused=not queue.paused),
            lambda _: f"{queue.queue} {'goes on' if queue.paused else 'is paused'}",
        )

    def _scale(self, queue: QueueView, by: int) -> None:
        slots = [
            pool.slots for node in self._snapshot.status.nodes for pool in node.pools if queue.queue in pool.queues
        ]
        if not slots:
            self._message = f"no node serves {queue.queue}"
            return
        wanted = min(max(max(slots) + by, 0), SLOTS_MAX)
        self._send(Scale(queue.queue, wanted), lambda _: f"{queue.queue}: {wanted:,} slots on each node")

    def _retry(self, queue: QueueView) -> None:
        """Ask to retry the failed jobs shown. Jobs that fail after that are not included."""
        if not queue.failed:
            self._message = f"{queue.queue} has no failed jobs"
            return

        pending = RetryAllFailed(queue.queue, self._snapshot.now_ms)

        def describe(done: Done) -> str:
            return "; ".join(filter(None, (f"{done.count:,} jobs of {queue.queue} run again", done.text)))

        self._on_confirm = partial(self._send, pending, describe)
        self._message = f"Retry {queue.failed:,} failed jobs of {queue.queue}? y/n"

    def _send(self, command: Message, describe: Callable[[Done], str]) -> None:
        """Run an admin command on another thread, since it may block on the store."""

        def run_command() -> None:
            try:
                self._message = describe(self._client.order(command))
            except QueueError as error:
                self._message = error.message
            self._wake.set()

        self._message = "..."
        threading.Thread(target=run_command, name="callboard-top-order", daemon=True).start()
