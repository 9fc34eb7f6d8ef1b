"""The comparison with the model fails if a rule is taken out of the engine."""

from __future__ import annotations

import pytest
from durable_checks import differences_in_memory, model_of, restarted_models
from planting import CheckedPatch

from callboard.actors.leader import workflows
from callboard.backends.durable import child_waits, inbox_waits, run_state, stops
from callboard.backends.durable.job_steps import JobSteps
from callboard.backends.durable.job_waits import JobWaits
from callboard.backends.durable.run_state import DurableCall, RunState
from callboard.backends.durable.step_calls import StepCall
from callboard.backends.durable.value_buffer import ValueBuffer
from callboard.backends.executors.runs.run import Run
from callboard.core.commands import retry_all, retry_now
from callboard.core.durable import ending, restarts
from callboard.core.durable.events import Receiver
from callboard.core.durable.primitives import PRIMITIVES
from callboard.core.scheduling import replace

pytestmark = pytest.mark.weekly

SEEDS = range(6000)
"""A mutant's search ends at the first program that differs, so no seed has to be recorded."""


def skip(*_, **__):
    """Stand in for a check that was removed."""


def events_without(cell):
    return PRIMITIVES | {"event": PRIMITIVES["event"]._replace(**{cell: lambda *_: []})}


MUTANTS = {
    "stop: except Exception catches it": (stops, "as_stopped", lambda error: error),
    "refusal: the job is undone at once": (JobSteps, "owes_refusal", False),
    "refusal: the parent gets the failure": (workflows, "with_refused_as_waiting", lambda _, *found: found),
    "replay: any changed argument is fatal": (run_state, "is_other_item", lambda *_: True),
    "stop: later steps still run": (stops, "stop_of", skip),
    "stop: the step still commits": (DurableCall, "check_running", skip),
    "stop: it uses no attempt": (StepCall, "_count_stop", skip),
    "stop: threads are not awaited": (stops, "unfinished", lambda *_: []),
    "end: state is saved within the hooks": (Run, "within_hooks", property(lambda _: False, skip)),
    "end: children are not awaited": (ending.DependentState, "is_busy", property(lambda state: bool(state.live))),
    "end: completed children stay": (ending.Dependent, "undoes", False),
    "replay: arguments are not compared": (RunState, "check_arguments", skip),
    "replay: caught errors are not stored": (RunState, "store_failure", skip),
    "replay: another kind of call gets the outcome": (JobWaits, "check_kind", skip),
    "end: no warning of a child that goes on": (child_waits, "leave_children", skip),
    "end: cancel_always is not obeyed": (ending.Dependent, "is_cancelled_always", False),
    "call: a lambda hides the options": (JobSteps, "check_policy", skip),
    "call: a missing await goes unnoticed": (JobSteps, "_check_awaited", skip),
    "event: it counts for every job": (Receiver, "other_owner", lambda *_: ""),
    "take: the messages stay": (inbox_waits, "Drop", lambda kind, _: restarts.Drop(kind, "")),
    "take: senders don't learn of the sleep": (inbox_waits.Take, "register", skip),
    "value: it is never stored": (ValueBuffer, "commit", skip),
    "replace: the old job goes on": (replace, "decide", skip),
    "replace: a retry revives the old job": (retry_now, "check_not_replaced", skip),
    "restart: a rerun keeps its answers": (restarts, "PRIMITIVES", events_without("rerun")),
    "restart: a fork loses its answers": (restarts, "PRIMITIVES", events_without("fork")),
    "restart: the stream is not rolled back": (restarts, "_roll_back_stream", lambda _: restarts.Change()),
    "restart: a retry of all runs a forked job": (retry_all, "forked_among", lambda *_: set()),
    "restart: a retry of all runs a replaced child": (restarts, "_failed_below", lambda *_: []),
    "restart: undone steps are kept": (restarts, "_refusal_by_entries", lambda _: ""),
}


@pytest.mark.timeout(600)
@pytest.mark.parametrize("mutant", MUTANTS)
def test_an_engine_without_a_rule_differs_from_the_model(mutant, monkeypatch):
    restarted = (model for seed in SEEDS for model in restarted_models(seed))
    models = restarted if mutant.startswith("restart") else map(model_of, SEEDS)
    with monkeypatch.context() as patch:
        patch.setattr(*MUTANTS[mutant])
        model = next(filter(differences_in_memory, models), None)
    assert model is not None, "no program shows it"
    assert differences_in_memory(model) == [], "the program differs without the mutant, too"


@pytest.mark.commit
def test_every_mutant_applies():
    for mutant in MUTANTS.values():
        with CheckedPatch.context() as patch:
            patch.setattr(*mutant)
