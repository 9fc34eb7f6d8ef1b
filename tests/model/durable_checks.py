"""From a seed to a disturbed program, its comparison with the model, and the report of a difference."""

from __future__ import annotations

import os
import random
from dataclasses import replace

from durable_memory import executed
from durable_model import Model
from durable_programs import Generator, is_valid, smaller
from durable_source import source_of

FIRST_SEED = int(os.environ.get("MODEL_SEED", "0"))


def disturbed_variants(model):
    """Return the disturbances that can be added to a program: at the point of its last one, or later."""
    points, earlier = list(model.points), model.program.disturbances
    return [
        (action, point)
        for point in points[points.index(earlier[-1].point) if earlier else 0 :]
        for action in model.points[point]
        if (action, point) not in earlier
    ]


def model_of(seed, *, transactions=True, disturbances=(0, 1, 1, 2, 2, 3, 4)):
    rng = random.Random(seed)
    compensate_on = {2: "PermanentError", 5: "DeclinedError"}.get(seed % 7, "")
    program = Generator(rng, transactions=transactions, compensate_on=compensate_on).program()
    leaves = {0: "cancel", 1: "cancel_always"}.get(seed % 5, "") * program.main.is_async
    model = Model(replace(program, publishes=seed % 3 == 1, replaces=seed % 4 == 1, leaves=leaves))
    for _ in range(rng.choice(disturbances)):
        if choices := disturbed_variants(model):
            action = rng.choice(sorted({action for action, _ in choices}))  # also those that few points allow
            candidate = Model(model.program.disturbed(*rng.choice([one for one in choices if one[0] == action])))
            model = candidate if candidate.is_determined else model
    return model


def restarted_models(seed):
    """Return a program with a fork, and with a rerun, at a random point after its other disturbances."""
    model, rng = model_of(seed, disturbances=(0, 0, 1, 2)), random.Random(seed)
    points, earlier = list(model.points), model.program.disturbances
    later = points[points.index(earlier[-1].point) + 1 :] if earlier else points
    chosen = dict(one for one in rng.sample(model.restarts, len(model.restarts)) if one[1] in later)
    return [one for one in (Model(model.program.disturbed(*pair)) for pair in chosen.items()) if one.is_determined]


def differences_in_memory(model):
    with executed(model) as world:
        return world.differences(model) or world.differences_after_retry_of_all(model)


def differences_at_writes(model):
    """Lose a node before and after each write. That has to look like no loss, or like one at some point."""
    with executed(model) as world:
        writes = world.writes
    points = [point for point, actions in model.points.items() if "crash" in actions] + model.after_rollbacks
    allowed = [model, *(Model(model.program.disturbed("lose", point)) for point in points)]
    for write in range(1, writes + 1):
        with executed(model, write) as world:
            if all(map(world.differences, allowed)):
                return [f"with crash_at_write={write}", *min(map(world.differences, allowed), key=len)]
    return []


def shrunk(model, differences, differences_of):
    """Return a program that still differs and of which no part can be removed, and its differences."""
    for candidate in map(Model, filter(is_valid, smaller(model.program))):
        if candidate.is_determined and (found := differences_of(candidate)):
            return shrunk(candidate, found, differences_of)
    return model, differences


def report(seed, model, differences):
    disturbances = [f"# {action}: {' '.join(point).strip()}" for action, point in model.program.disturbances]
    return "\n".join(
        [f"seed {seed} differs from the model", "", source_of(model.program), "", *disturbances, *differences]
    )


def check(seed, model, differences_of=differences_in_memory):
    if differences := differences_of(model):
        raise AssertionError(report(seed, *shrunk(model, differences, differences_of)))
