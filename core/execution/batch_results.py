"""The checks that a batched function returns one result for each item, and a result of its own."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sized
from collections.abc import Set as AbstractSet
from typing import TYPE_CHECKING, Any, Final

from callboard.core.errors import UsageError
from callboard.core.execution.batch_copies import (
    COLLECTIONS,
    SCALARS,
    contents_of,
    fields_of,
    is_array,
    is_image,
    objects_in,
    parts_of,
)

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

    def check_reuse(self, results: list[object], of_items: Container[int]) -> None:
        """Warn if a call has overwritten a result of the last one. That may be meant, so it is not copied.

        Only the first result of each call is watched, with its parts, since that takes several walks through it.
        """
        results = [result for result in results if type(result) not in SCALARS]
        outer = [one for result in results for one in (result, *parts_of(result))]
        found = {id(one): one for one in outer if type(one) not in SCALARS and id(one) not in of_items}
        for key, (one, before) in self._before.items():
            if key in found and contents_of(one) != before:
                self.warnings["batch_result_mixed"] = (
                    f"the batched function {self._options.name} has changed a {type(one).__name__} that it had "
                    "returned before, so a job may see another's result: return new objects, or set copy=True "
                    "(copy=False if jobs are meant to share it)"
                )
        self._before = {}
        watched = [one for result in results[:1] for one in (result, *parts_of(result)) if id(one) in found]
        self._last_results = list(filter(_is_plain, watched))

    def check_distinct(self, results: list[Any]) -> None:
        """Warn if all items have one mutable result, as from a loop that refills a dict. No copy can mend that."""
        first: object = results[0]
        if len(results) == 1 or any(one is not first for one in results):
            return
        kind: Any = type(first)
        is_mutable = kind.__hash__ in (None, object.__hash__)
        if is_mutable and (is_array(first) or is_image(first) or parts_of(first)):
            self.warnings["batch_result_mixed"] = (
                f"the batched function {self._options.name} has returned the same {kind.__name__} for every "
                "item, so a job may see another's result: make a new one for each item "
                "(or set copy=False if jobs are meant to share it)"
            )

    def note_not_restored(self, error: Exception) -> None:
        """Warn that an item goes into a second call as the first has left it."""
        self.warnings["batch_item_changed"] = (
            f"the batched function {self._options.name} is called again with an item that can't be restored "
            f"({error}): pass plain data, or set copy=True or split_on_error=False"
        )


def _is_plain(value: object) -> bool:
    """Return True for collections and records of plain values. Others may keep a device's memory."""
    others = (one for one in objects_in(value).values() if type(one) not in COLLECTIONS)
    return bool(parts_of(value)) and all(fields_of(one) is not None for one in others)


def _length_of(part: Any) -> int | None:
    """Return the length of a list or an array, and None for anything else."""
    has_length = type(part) is list or (is_array(part) and getattr(part, "ndim", 1) > 0)
    return len(part) if has_length else None
