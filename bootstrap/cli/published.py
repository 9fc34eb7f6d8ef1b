"""Published values in `callboard job`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from callboard.cli.masking import masks
from callboard.cli.output import echo, echo_verbatim
from callboard.core.durable.published import NAMES_MAX, newest_values
from callboard.core.monitoring.previews import preview
from callboard.core.text.printable import json_text, printable

if TYPE_CHECKING:
    from callboard.core.ports import JobStore

_VALUE_MAX: Final = 200


def echo_values(store: JobStore, job_id: str) -> None:
    """Print the start of each of a job's newest values."""
    values, left_out = newest_values(store, job_id)
    for name, value in values.items():
        echo_verbatim(
            printable(f"{'value':<10}{name} = {json_text(preview(masks().value(value, name), _VALUE_MAX, ()))}")
        )
    if left_out:
        echo(printable(f"note: {left_out}"))


def to_dict(store: JobStore, job_id: str) -> dict[str, Any]:
    """Return all of a job's values as plain data for JSON."""
    values, left_out = newest_values(store, job_id, NAMES_MAX)
    return {
        "values": {name: masks().value(value, name) for name, value in values.items()},
        "values_left_out": left_out or None,
    }
