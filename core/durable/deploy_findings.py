"""What the check before a deploy concludes from a replay that has not raised: the verdict on each stored name."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from callboard.core.text.printable import first_names

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.durable.stored_calls import Call

Verdict = Literal[
    "fails", "hangs", "not_undone", "unrunnable", "unreadable", "warns", "unreached", "partial", "running"
]
FATAL: Final[tuple[Verdict, ...]] = ("fails", "hangs", "not_undone", "unrunnable", "unreadable")
_NAMED_MAX: Final = 4
_KEEP_WAIT: Final = "keep the old wait until these jobs have passed it, or give the new code a version"


class Finding(NamedTuple):
    """One result for a job.

    Attributes:
        site: The file and line at which its own code has raised, or empty.
        names: The stored names that the replay has not reached, and that the user has not accepted.
    """

    verdict: Verdict
    message: str
    site: str = ""
    names: tuple[str, ...] = ()


class Replay(NamedTuple):
    """The end of a replay.

    Attributes:
        outcome: It "waits" at a step or wait, or at the end of the stored ones.
        unreached: The stored calls that it has not made, oldest first.
        begins: The calls at which it ends, unless an earlier run has stored them.
        open_waits: The events and takes at which it ends, and for which nothing has come.
        endless_waits: The new ones among those that have no deadline.
        asleep_in: The events and takes that wake the job now.
        has_other_wake_up: A deadline or a child wakes it too.
    """

    outcome: Literal["waits", "completes", "snoozes"]
    unreached: Sequence[Call] = ()
    begins: Sequence[Call] = ()
    open_waits: Sequence[Call] = ()
    endless_waits: Sequence[Call] = ()
    asleep_in: Sequence[Call] = ()
    has_other_wake_up: bool = False

    @property
    def not_waking(self) -> list[Call]:
        """The open waits whose event or message does not wake the sleeping job. A post wakes a take of any name."""
        sleeps_in_take = any(call.primitive == "take" for call in self.asleep_in)
        return [
            call
            for call in self.open_waits
            if self.asleep_in and call not in self.asleep_in and not (call.primitive == "take" and sleeps_in_take)
        ]


def findings_of(replay: Replay, is_accepted: Callable[[str], bool]) -> list[Finding]:
    """Return the findings for a job. An accepted name need not be reached."""
    missing = [call for call in replay.unreached if not is_accepted(call.name)]
    names = tuple(dict.fromkeys(call.name for call in missing))
    if hang := _describe_hang(replay, missing):
        return [Finding("hangs", hang, names=names)]
    findings = [
        Finding(
            "warns",
            f"{_listed(calls)} is new, and does not wake it: only {_listed(replay.asleep_in)} "
            "does, until it has run again",
        )
        for calls in [replay.not_waking]
        if calls
    ]
    if replay.unreached and (replay.begins or replay.outcome == "snoozes"):
        findings.append(Finding("partial", _describe_partial(replay, missing), names=names))
    elif missing and replay.outcome == "completes":
        findings.append(
            Finding(
                "warns",
                f"it completes without {first_names(list(map(repr, names)), _NAMED_MAX)}, which it had reached",
                names=names,
            )
        )
    elif missing:
        findings.append(Finding("unreached", _describe_unreached(missing), names=names))
    return findings


def _describe_hang(replay: Replay, missing: Sequence[Call]) -> str:
    left = [call for call in replay.asleep_in if call in replay.unreached]
    if left and replay.not_waking:
        return (
            f"it sleeps until it gets {_listed(left)}, and this code waits for {_listed(replay.not_waking)}, "
            f"which does not wake it: {_KEEP_WAIT}"
        )
    if (
        left
        and replay.outcome == "completes"
        and not replay.has_other_wake_up
        and all(call in missing for call in replay.asleep_in)
    ):
        return (
            f"it sleeps until it gets {_listed(left)}, which this code no longer waits for: {_KEEP_WAIT}; if that "
            "still comes, name it with --accept"
        )
    received = [call for call in missing if call.primitive == "event" and call not in replay.asleep_in]
    if received and (new := [call for call in replay.endless_waits if call.primitive == "event"]):
        return (
            f"it has passed {_listed(received)}, and would wait for {_listed(new)} without a deadline: keep the "
            "old name, or give the new code a version; if you send the new event too, name the old with --accept"
        )
    return ""


def _describe_partial(replay: Replay, missing: Sequence[Call]) -> str:
    if not replay.begins:
        return f"it would snooze, and the check ends there, before {_listed(missing or replay.unreached)}"
    return (
        f"it would begin {replay.begins[0].name!r}, and the check ends there, before "
        f"{_listed(missing or replay.unreached)}; what has a new name runs, even if it was done under the old one"
    )


def _describe_unreached(missing: Sequence[Call]) -> str:
    message = f"it has stored {_listed(missing)}, which this code does not reach"
    if any(call.primitive == "undo" for call in missing):
        return f"{message}; a compensation stays registered, and runs beside one with a new name"
    return message


def _listed(calls: Sequence[Call]) -> str:
    return first_names(list(map(str, calls)), _NAMED_MAX)
