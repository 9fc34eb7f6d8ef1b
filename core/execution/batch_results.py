"""The checks that a batched function returns one result for each item, and a result of its own."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sized
from collections.abc import Set as AbstractSet
from typing import TYPE_CHECKING, Any, Final

from callboard.core.errors import UsageError
from callboard.core.execution.batch_copies import (
    COLLECTIONS,
    SCALARS,
    class_of,
    contents_of,
    fields_of,
    is_array,
    is_image,
    is_mutable_data,
    objects_in,
    parts_of,
)
from callboard.core.execution.batching import SharedResult

if TYPE_CHECKING:
    from collections.abc import Container

    from callboard.core.execution.batching import BatchOptions
    from callboard.core.execution.runs import WarningCode

_REMEDY: Final = "return a list with one result or exception for each item, in the same order"


class ResultChecks:
    """The checks of one function, with what its earlier calls have shown.

    Attributes:
        warnings: The messages for its callers to log, by their codes.
    """

    def __init__(self, options: BatchOptions) -> None:
        self.warnings: dict[WarningCode, str] = {}
        self._options = options
        self._tuples_fit: bool | None = None
        self._last_results: list[Any] = []
        self._before: dict[int, tuple[Any, list[Any]]] = {}
        self._reused: set[type] = set()

    def outcomes_of(self, returned: Any, items: int) -> list[Any]:
        """Return each item's part of what the function has returned. If that does not fit, each gets an error.

        Raises:
            UsageError: Only smaller batches can show whether it fits.
        """
        kind = returned.__class__
        if issubclass(kind, str | bytes | Mapping | AbstractSet) or not issubclass(kind, Iterable):
            problem = "None" if returned is None else f"a value of type {kind.__name__}"
        elif hasattr(kind, "columns"):  # iterating over a data frame gives its columns, and not its rows
            problem = f"a {kind.__name__}"
        elif not issubclass(kind, Sized):
            problem = f"an iterator ({kind.__name__})"
        else:
            outcomes = list(returned)
            is_tuple = issubclass(kind, tuple)
            if self._tuple_fits(outcomes, items) if is_tuple else len(outcomes) == items:
                return outcomes
            problem = f"a {'tuple' if is_tuple else 'list'} of {len(outcomes):,}"
        name = self._options.name
        error = UsageError(f"the batched function {name} returned {problem} for a batch of {items:,}: {_REMEDY}")
        return [error] * items

    def _tuple_fits(self, parts: list[Any], items: int) -> bool:
        """Return False for `return labels, scores`, which has the right length for a batch of two."""
        if items == 1 or len(parts) != items or any(_length_of(part) != items for part in parts):
            self._tuples_fit = self._tuples_fit or len(parts) == items
            return len(parts) == items
        if self._tuples_fit is not None:
            return self._tuples_fit
        message = (
            f"the batched function {self._options.name} returned a tuple of {items:,} lists for a batch of {items:,}, "
            f"which may be one for each item or one for each kind of value: {_REMEDY}"
        )
        if self._options.split_on_error:
            raise UsageError(message)
        self.warnings["batch_result_mixed"] = message
        return True

    def begin_call(self) -> None:
        """Note the contents of the last call's results, which their callers may have changed."""
        self._before = {id(one): (one, contents_of(one)) for one in self._last_results}

    def needs_copy(self, value: object) -> bool:
        """Return True for a part of a result that the function's next call might overwrite."""
        return is_mutable_data(value) or type(value) in self._reused

    def check_reuse(self, results: list[object], of_items: Container[int]) -> None:
        """Have objects of a class copied from now on, if this call has overwritten one that the last had returned.

        Until then they stay shared, since callers may compare them by identity. Only the first result of each call is
        watched, with its parts, since that takes several walks through it.
        """
        results = [result for result in results if type(result) not in SCALARS and id(result) not in of_items]
        if self._before:
            found = {id(one) for result in results for one in (result, *parts_of(result))}
            for key, (one, before) in self._before.items():
                if key in found and contents_of(one) != before:
                    self._reused.add(class_of(one))
                    self.warnings["batch_result_mixed"] = (
                        f"the batched function {self._options.name} has changed a {type(one).__name__} that it had "
                        "returned before, so an earlier job may have seen another's result; later ones get copies: "
                        "return new objects, or set copy=True (copy=False if jobs are meant to share it)"
                    )
        self._before = {}
        outer = [one for result in results[:1] for one in (result, *parts_of(result)) if type(one) not in SCALARS]
        shared = [one for one in outer if id(one) not in of_items and not self.needs_copy(one)]
        self._last_results = [one for one in shared if _may_change(one) and _is_plain(one)]

    def check_distinct(self, outcomes: list[Any]) -> None:
        """Look for one mutable result for all items, as from a loop that refills a dict. No copy can mend that.

        Raises:
            SharedResult: Each item needs a call of its own.
        """
        results: list[object] = [one for one in outcomes if not (one is None or issubclass(class_of(one), Exception))]
        if len(results) <= 1 or any(one is not results[0] for one in results):
            return
        first = results[0]
        kind = type(first)
        has_contents = is_mutable_data(first) or is_array(first) or is_image(first) or parts_of(first)
        if not (_may_change(first) and has_contents):
            return
        problem = f"the batched function {self._options.name} has returned the same {kind.__name__} for every item"
        remedy = "make a new one for each item (or set copy=False if jobs are meant to share it)"
        if self._options.split_on_error:
            self.warnings["batch_not_shared"] = f"{problem}, so it is called again for each alone: {remedy}"
            raise SharedResult
        self.warnings["batch_result_mixed"] = f"{problem}, so a job may see another's result: {remedy}"

    def note_not_restored(self, error: Exception) -> None:
        """Warn that an item goes into a second call as the first has left it."""
        self.warnings["batch_item_changed"] = (
            f"the batched function {self._options.name} is called again with an item that can't be restored "
            f"({error}): pass plain data, or set copy=True or split_on_error=False"
        )


def _may_change(value: object) -> bool:
    """Return False for a value that is hashed by its contents, such as a tuple or a frozen dataclass."""
    kind: Any = type(value)
    return kind.__hash__ in (None, object.__hash__)


def _is_plain(value: object) -> bool:
    """Return True for collections and records of plain values. Others may keep a device's memory."""
    others = (one for one in objects_in(value).values() if type(one) not in COLLECTIONS)
    return bool(parts_of(value)) and all(fields_of(one) is not None for one in others)


def _length_of(part: Any) -> int | None:
    """Return the length of a list or an array, and None for anything else."""
    has_length = type(part) is list or (is_array(part) and getattr(part, "ndim", 1) > 0)
    return len(part) if has_length else None
