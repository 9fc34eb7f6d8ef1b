"""The arguments of one step: what it changes in them, and their check and restoration in a replay."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.backends.durable.argument_changes import WatchedArguments, changes_in, other_items, pack_changes
from callboard.backends.durable.argument_data import shape_of
from callboard.core.durable.step_arguments import SELF, mutated_in

if TYPE_CHECKING:
    from collections.abc import Collection

    from callboard.backends.durable.argument_changes import Changes, Loss
    from callboard.backends.durable.run_state import DurableCall


class StepInputs:
    """The data that a call passes to its step, with the object of a method. A closure's variables are not followed."""

    def __init__(self, call: DurableCall) -> None:
        self._call, self._state = call, call.state
        self._data = {
            name: value
            for name, value in (call.values or {}).items()
            if shape_of(value) and (name == SELF or name not in call.implicit)
        }
        self._attempts: list[Changes] = []
        with self._state.changed:
            self._watched = self._state.watched = self._state.watched or WatchedArguments()

    @property
    def has_data(self) -> bool:
        """True if the step gets anything whose changes can be found."""
        return bool(self._data)

    def __enter__(self) -> None:
        """Begin an attempt."""
        self._watched.begin(self._data)

    def __exit__(self, *_: object) -> None:
        self._watched.end(self._data)

    def unchanged(self) -> dict[str, bool]:
        """See `WatchedArguments`."""
        return self._watched.unchanged(self._data)

    def _changes(self, unchanged: Collection[str], *, are_stored: bool) -> list[Changes]:
        if len(unchanged) == len(self._data):
            return self._attempts
        found = self._watched.changes(self._data, are_stored=are_stored)
        return [*self._attempts, found] if found.changes else self._attempts

    def take_changes(self, unchanged: Collection[str], *, has_returned: bool) -> None:
        """Give the call the changes of its attempts, for the entry beside its outcome. The current one has ended."""
        self._attempts = self._changes(unchanged, are_stored=has_returned)
        if self._attempts or self._call.mutated:  # an empty list says that a replay has nothing to do
            self._call.changes = pack_changes(self._attempts)

    def entries_for_commit(self) -> dict[str, bytes]:
        """Return the changes so far as entries, which a transactional step commits with its result."""
        found = self._changes(self.unchanged(), are_stored=False)
        return {self._state.history.changes.key(self._call.key): pack_changes(found)} if found else {}

    def replay(self) -> None:
        """Check the arguments of a step that has a stored outcome, and change them as it did."""
        call, state = self._call, self._state
        if (data := state.history.changes.get(call.key)) is None:
            state.check_arguments(call)
            for name in mutated_in(state.history.arguments.get(call.key) or b"", self._data):
                self._warn(name, "that change was not stored")
            return
        stored = changes_in(data)
        state.check_arguments(call, other_items=other_items(self._data, stored))
        for loss in self._watched.restore(self._data, stored):
            self._report(loss)

    def _describe(self, argument: str, why: str) -> str:
        what = "its method's object" if argument == SELF else f"its argument {argument}"
        return f"step {self._call.name!r} has changed {what}, and this replay can't make the same change ({why})"

    def _warn(self, argument: str, why: str) -> None:
        remedy = "if the job reads what was changed, let the step return it"
        self._state.add_warning("change_not_replayed", self._call.name, f"{self._describe(argument, why)}: {remedy}")

    def _report(self, loss: Loss) -> None:
        if loss.is_object:
            self._warn(loss.argument, loss.why)
            return
        self._state.refuse(
            f"{self._describe(loss.argument, loss.why)}: let the step return what the job needs, and rerun the job "
            "from that step. If the job does not read what was changed, call the function in a lambda, and retry"
        )
