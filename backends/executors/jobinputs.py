"""The arguments of a workflow's job that others returned: read from the store that the job comes from."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any, cast

from callboard.backends.executors.durable.step_memory import store_of_jobs

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.workflows.inputs import Input


def inputs_of_job(inputs: Mapping[str, Input]) -> dict[str, Any]:
    """By argument. Raises as `core.workflows.inputs.read_inputs`, and as the store."""
    results = import_module("callboard.core.kv.workflow_results")  # for jobs of workflows alone
    return cast("dict[str, Any]", results.read_from(store_of_jobs(), inputs))
