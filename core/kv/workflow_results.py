"""Loading of workflow results, including large ones, for the jobs that depend on them."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from callboard.core.kv.large_results import whole
from callboard.core.kv.values import ByIds
from callboard.core.kv.workflows import RESULT
from callboard.core.storage.ids import LONE, MEMBER
from callboard.core.storage.key_fingerprints import sealing_of
from callboard.core.workflows.additions import all_results
from callboard.core.workflows.inputs import read_inputs
from callboard.core.workflows.progress import plan_of

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.ports import JobStore
    from callboard.core.workflows.inputs import Input


def read_from(store: JobStore, inputs: Mapping[str, Input]) -> dict[str, Any]:
    """Load a job's input arguments. Raises as `read_inputs` does."""
    return read_inputs(inputs, partial(results_of, store), partial(_result_of, store))


def results_of(store: JobStore, step_id: str) -> dict[int, bytes]:
    """Return a step's results by index, including those of jobs added to it. Raises as `whole` does."""
    own = store.step_results(step_id)
    flow, _, name = step_id.partition(MEMBER)
    row = None if LONE in own else store.flow(flow)  # a single-job step can't be extended
    found = own if row is None else all_results(
        plan_of(row), name, lambda one: own if one == name else store.step_results(f"{flow}{MEMBER}{one}"))
    return {place: data and whole(store, data) for place, data in found.items()}


def _result_of(store: JobStore, job_id: str) -> bytes | None:
    """Load one job's result, so that thousands of parallel chains don't each read the whole previous step."""
    (found,) = store.notes([ByIds(RESULT, [job_id])]).notes
    if not found or not found[0].data:
        return None
    sealing = sealing_of(store)
    return whole(store, found[0].data if sealing is None else sealing.open(found[0].data, "result", job_id))
